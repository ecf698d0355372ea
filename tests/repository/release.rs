//! Tests `packaging/publish` and the action's installer against mocks of `gh`, `npm` and `cargo`, and checks the
//! recipes that need Docker or a cluster to run.

use std::fs;
use std::path::PathBuf;

use test_support::{executables, tools};

use crate::{ROOT, read_file};

const TAG: &str = "v1.2.3";

/// Copies the scripts, installs the mocks and creates the npm packages.
const SET_UP: &str = r#"
    mkdir -p bin package packaging target/package src .cargo
    touch Cargo.lock .cargo/config.toml src/main.rs
    for file in publish release repository install.sh action-install.sh source-digest; do
        cp "$ROOT/packaging/$file" packaging
    done
    for tool in gh npm cargo; do cp "$ROOT/tests/repository/release/mock.sh" bin/$tool; chmod +x bin/$tool; done
    echo 'repository = "file:///repository"' >Cargo.toml
    echo '{"optionalDependencies": {"@gloomers/linux": "1.2.3", "@gloomers/mac": "1.2.3"}}' >package/package.json
    python3 -m tarfile -c target/package/gloomers-1.2.3.tgz package
    touch target/package/gloomers-linux-1.2.3.tgz target/package/gloomers-mac-1.2.3.tgz
"#;

/// The files of the GitHub release that differ from one build to the next.
const BUILT: [&str; 5] = [
    "gloomers-aarch64-apple-darwin.tar.gz",
    "gloomers-aarch64-apple-darwin.tar.gz.sha256",
    "gloomers-aarch64-unknown-linux-gnu.tar.gz.sha256",
    "gloomers-x86_64-apple-darwin.tar.gz.sha256",
    "gloomers-x86_64-unknown-linux-gnu.tar.gz.sha256",
];

/// A folder with the release scripts, the built packages and the mock registry.
struct Checkout(tempfile::TempDir);

impl Checkout {
    /// Returns `None` if the test is skipped.
    fn new() -> Option<Self> {
        if !["bash", "python3"].iter().all(|tool| tools::has("the release script", tool)) {
            return None;
        }
        let checkout =
            Self(tempfile::TempDir::with_prefix_in("a release", tools::cache()).expect("a temporary folder"));
        let mut shell = tools::command("/bin/sh");
        shell.args(["-ec", SET_UP]).env("ROOT", ROOT).current_dir(&checkout.0);
        assert!(shell.status().expect("the shell starts").success());
        checkout.reset();
        Some(checkout)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the folder is writable");
    }

    /// Empties the registry and restores the first build.
    fn reset(&self) {
        let _ = fs::remove_dir_all(self.path("registry"));
        fs::create_dir_all(self.path("registry/assets")).expect("the folder is writable");
        self.build("first");
    }

    fn build(&self, contents: &str) {
        for name in BUILT {
            self.write(&format!("target/package/{name}"), contents);
        }
    }

    /// Runs the script, which loses its connection after `steps` steps. The error is its stderr.
    fn publish(&self, registry: &str, tag: &str, steps: u16) -> Result<(), String> {
        self.write("steps", &format!("{steps}\n"));
        let mut python = tools::command("python3");
        python.arg("-S").arg(self.path("packaging/publish")).args([registry, tag]);
        let output = python.env("PATH", tools::path_with(&self.path("bin"))).output().expect("Python starts");
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy_owned(output.stderr)) }
    }

    /// Returns the build that the files of the GitHub release come from. Panics if they are incomplete or mixed.
    fn released_build(&self) -> String {
        let asset = |name: &str| self.read(&format!("registry/assets/{name}"));
        let build = asset(BUILT[0]);
        assert_eq!(BUILT.map(asset), [build.as_str(); BUILT.len()]);
        assert!(asset("gloomers.rb").contains(&format!("sha256 \"{build}\"")) && !asset("install.sh").is_empty());
        build
    }

    /// Interrupts a release at each step in turn, and asserts that a second attempt ends with the `expected` changes.
    fn assert_resumes(&self, registry: &str, expected: &str) {
        let assert_no_partial_release = || {
            if self.path("registry/release").exists() {
                self.released_build();
            }
        };
        let mut steps = 0;
        while let Err(error) = self.publish(registry, TAG, steps) {
            assert!(error.contains("the connection was lost"), "step {steps}: {error}");
            assert_no_partial_release();
            self.build("second");
            assert_eq!(self.publish(registry, TAG, u16::MAX), Ok(()), "step {steps}");
            assert_eq!(self.read("registry/log"), expected, "step {steps}");
            assert_no_partial_release();
            self.reset();
            steps += 1;
        }
        assert_eq!(self.read("steps"), "0\n", "the script ignored a failure at step {steps}");
        assert_eq!(self.read("registry/log"), expected);
    }
}

#[test]
fn a_github_release_resumes_after_a_failure_at_any_step() {
    let Some(checkout) = Checkout::new() else { return };
    checkout.assert_resumes("github", "draft\nrelease\n");
}

#[test]
fn an_npm_release_resumes_after_a_failure_at_any_step() {
    let Some(checkout) = Checkout::new() else { return };
    checkout.assert_resumes("npm", "gloomers-linux\ngloomers-mac\ngloomers\n");
}

#[test]
fn a_release_of_the_public_crates_resumes_after_a_failure_at_any_step() {
    let Some(checkout) = Checkout::new() else { return };
    checkout.assert_resumes("crates", "runtime\nroot\n");
}

#[test]
fn the_files_of_a_public_github_release_are_replaced_only_if_one_is_missing() {
    let Some(checkout) = Checkout::new() else { return };
    for build in ["first", "second"] {
        checkout.build(build);
        assert_eq!(checkout.publish("github", TAG, u16::MAX), Ok(()));
        assert_eq!(checkout.released_build(), "first");
    }
    fs::remove_file(checkout.path("registry/assets").join(BUILT[0])).expect("the file was uploaded");
    // This attempt stops after one upload, which must not make the release look complete.
    assert!(checkout.publish("github", TAG, 4).is_err());
    assert_eq!(checkout.publish("github", TAG, u16::MAX), Ok(()));
    assert_eq!(checkout.released_build(), "second");
}

#[test]
fn nothing_is_published_with_a_wrong_tag_a_missing_package_or_no_repository() {
    let Some(checkout) = Checkout::new() else { return };
    let assert_refused = |registry, tag, reason| {
        let error = checkout.publish(registry, tag, u16::MAX).expect_err(reason);
        assert!(error.contains(reason) && checkout.read("registry/log").is_empty(), "{error}");
    };
    assert_refused("check", "v1.2.4", "has version 1.2.3");
    fs::remove_file(checkout.path("target/package/gloomers-mac-1.2.3.tgz")).expect("the package exists");
    assert_refused("npm", TAG, "gloomers-mac-1.2.3.tgz is missing");
    checkout.write("Cargo.toml", "repository = \"\"\n");
    assert_refused("crates", TAG, "does not set `repository`");
}

#[test]
fn the_action_downloads_only_the_release_of_its_own_sources_and_builds_other_sources_once() {
    let Some(checkout) = Checkout::new() else { return };
    checkout.write("Cargo.toml", "version = \"1.2.3\"\nrepository = \"site\"\n");
    assert_eq!(checkout.publish("github", TAG, u16::MAX), Ok(()));
    checkout.write("packaging/install.sh", "echo downloaded $GLOOMERS_RELEASE");
    let curl = "#!/bin/sh\ncat registry/assets/${2#site/releases/download/v1.2.3/}\n";
    executables::write(&checkout.path("bin/curl"), curl);
    let install = |version: &str| {
        let mut bash = tools::command("bash");
        bash.arg(checkout.path("packaging/action-install.sh")).env("PATH", tools::path_with(&checkout.path("bin")));
        bash.env("HOME", checkout.path("target")).env_remove("RUNNER_TEMP").env_remove("GITHUB_OUTPUT");
        let output = bash.env("VERSION", version).output().expect("bash starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned()
    };
    assert_eq!(install(""), "downloaded site/releases/download/v1.2.3");
    for file in ["src/main.rs", "src/page.js", "Cargo.lock"] {
        checkout.write(file, "a fix after the release");
        assert_eq!([install(""), install("")], ["compiled", ""], "{file}");
    }
    assert_eq!(install("v1.0.0"), "downloaded site/releases/download/v1.0.0");
}

/// A binary from a later builder needs glibc 2.39, but many language images have the 2.36 of Debian 12.
#[test]
fn the_binary_of_the_image_is_linked_on_debian_12() {
    let dockerfile = read_file("packaging/Dockerfile");
    assert!(dockerfile.contains("-bookworm AS build\n"), "{dockerfile}");
}

#[test]
fn a_recipe_that_runs_a_shell_in_the_image_replaces_the_entry_point() {
    let pages = ["docs/ci.md", "docs/teaching.md"].map(read_file).concat().replace("\\\n", "");
    let shells: Vec<_> = pages.lines().filter(|line| line.starts_with("docker run") && line.contains(" -c ")).collect();
    assert!(!shells.is_empty() && shells.iter().all(|line| line.contains("--entrypoint sh ")), "{shells:#?}");
}

#[test]
fn the_cluster_recipes_test_the_users_program_and_allow_restarts_and_tracing() {
    let page = ["docs/swarm.md", "docs/ci.md"].map(read_file).concat();
    for line in page.lines() {
        if line.contains("gloomers swarm -w") && line.contains("--shard") {
            assert!(line.contains("--bin "), "{line}");
        }
    }
    for setting in [" --requeue ", "backoffLimitPerIndex: ", "seccompProfile: { type: Unconfined }"] {
        assert!(page.contains(setting), "{setting}");
    }
}

#[test]
fn the_version_names_the_newest_section_of_the_changelog_and_no_other() {
    let manifest = read_file("Cargo.toml");
    let version = manifest.lines().find_map(|line| line.strip_prefix("version = ")).expect("the workspace's version");
    let version = version.trim_matches('"');

    let changelog = read_file("CHANGELOG.md");
    let releases: Vec<_> = changelog.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next()).collect();
    assert_eq!(releases[0], version);
    assert!(!releases[1..].contains(&version), "two releases have the version {version}");
}
