//! Tests of the options that a configuration file gives, alone and together with a command line.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};

use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig};

use crate::cli::options::{Rejection, TestOptions};

/// A folder for a configuration file and the files that it names.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary folder"))
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("the folder is writable");
        fs::write(&path, contents).expect("the folder is writable");
        path
    }

    fn parse(&self, file: impl AsRef<[u8]>, line: &str) -> Result<TestOptions, Rejection> {
        with_file(&self.write("test.toml", file), line)
    }
}

fn with_file(file: &Path, line: &str) -> Result<TestOptions, Rejection> {
    TestOptions::parse(["--config".into(), file.into()].into_iter().chain(line.split_whitespace().map(Into::into)))
}

fn without_file(line: &str) -> TestOptions {
    TestOptions::parse(line.split_whitespace().map(Into::into)).expect("a valid command line")
}

fn errors(file: impl AsRef<[u8]>) -> String {
    Folder::new().parse(file, "-w echo").expect_err("an invalid file").to_string()
}

#[test]
fn a_file_gives_the_same_options_as_a_command_line() {
    let file = "workload = 'broadcast'\nvirtual-time = true\nstrict = false\nrate = 2.5\ntime-limit = '1m'\n\
                nemesis = ['kill', 'pause']\ndurable = false\nseed = 18_446_744_073_709_551_615\nlatency = 0x10\n\
                node = ['a,b', 'c']\nseeds = 3\nquiet = true\njson = false\narguments = ['--max-staleness', '1s']\n";
    let line = "-w broadcast --virtual-time --rate 2.5 --time-limit 60 --nemesis kill,pause --durable=false \
                --seed 18446744073709551615 --latency 16 -n a,b -n c --test-count 3 --quiet -- --max-staleness 1s";
    assert_eq!(Folder::new().parse(file, ""), Ok(without_file(line)));
}

#[test]
fn the_command_line_overrides_values_lists_switches_and_alternatives() {
    for (file, line, expected) in [
        ("rate = 7", "--rate 9", "--rate 9"),
        ("seed = 7", "--first-seed 9", "--seed 9"),
        ("nemesis = ['kill', 'pause']", "--nemesis none", ""),
        ("node = ['a', 'b']", "-n z", "-n z"),
        ("node-count = 3", "--nodes a,b", "--nodes a,b"),
        ("nodes = ['a', 'b']\nnode = 'z'", "--node-count 2", "--node-count 2"),
        ("strict = true\njson = true", "--strict=false --json=false", ""),
        ("strict = false", "--strict", "--strict"),
        ("virtual-time = true\njitter = 'busy'", "--real", ""),
        ("virtual-time = true\njitter = 'busy'\nprocessors = 2", "--virtual-time=false", ""),
        ("real = true\njitter = 'busy'", "--real=false", "--virtual-time --jitter busy"),
        ("real = true", "--virtual-time", "--virtual-time"),
        ("server = 's'\nready = 1\npeer = 'p'", "--bin b", "--bin b"),
        ("client-arg = ['a', 'b']", "--client c --client-arg --", "--client c --client-arg=--"),
        ("arguments = ['a']", "--bin b --client c --client-arg --", "--bin b --client c --client-arg=-- a"),
        ("arguments = ['a', 'b']", "--bin b -- c", "--bin b c"),
        ("arguments = ['a', 'b']", "c --bin b", "--bin b c"),
        ("arguments = ['a', 'b']", "--bin b --", "--bin b"),
    ] {
        let options = Folder::new().parse(format!("workload = 'echo'\n{file}"), line);
        assert_eq!(options, Ok(without_file(&format!("-w echo {expected}"))), "{file} with {line}");
    }
}

#[test]
fn a_server_on_the_command_line_replaces_the_program_of_the_file_and_its_arguments() {
    let line = "-w queue --virtual-time --client c --server s --ready 1";
    let expected = TestOptions::parse(line.split(' ').map(Into::into));
    assert_eq!(Folder::new().parse("bin = 'b'\narguments = ['a']", line), expected);
}

#[test]
fn relative_paths_start_at_the_folder_of_the_file() {
    let folder = Folder::new();
    let root = folder.0.path();
    folder.write("a b/faults.toml", "[[step]]\nat = '1s'\ndo = 'heal'\n");
    folder.write("a b/names", "x\ny\n");
    let input = folder.write("a b/input", "").display().to_string();
    let file = "workload = 'echo'\nbin = './node'\nclient = '../client'\nchecker = '/checker'\nnodes-file = 'names'\n\
                scenario = 'faults.toml'\njunit = 'out.xml'\nmarkdown = 'out.md'\n\
                arguments = ['./input', 'input', './absent', '.']\nclient-arg = './input'\n";
    let TestOptions { config, report, .. } = with_file(&folder.write("a b/test.toml", file), "").expect("a valid file");
    assert_eq!(config.subject, NodeSource::Program(root.join("a b/node")));
    let client = config.client.expect("a client");
    assert_eq!((client.path, client.arguments), (root.join("a b/../client"), vec![input.clone()]));
    assert_eq!(config.arguments, [&input, "input", "./absent", "."]);
    assert_eq!((config.checker, config.nodes.len(), config.scenario.steps().len()), (Some("/checker".into()), 2, 1));
    assert_eq!([report.junit, report.markdown], ["a b/out.xml", "a b/out.md"].map(|name| Some(root.join(name))));
}

#[test]
fn the_files_in_a_shell_command_start_at_the_folder_of_the_file() {
    let folder = Folder::new();
    let [script, settings] = ["a b/bin/serve", "a b/settings"].map(|name| folder.write(name, ""));
    let file = "server = 'bin/serve  -c ./settings -d . ./data $NODE'\nready = 'settings bin/serve'\nclient = 'c'\n";
    let parsed = with_file(&folder.write("a b/test.toml", file), "-w queue --virtual-time");
    if let Err(error) = can_trace() {
        return assert_eq!(parsed, Err(Rejection::error(error)));
    }
    let NodeSource::Server(server) = parsed.expect("a valid file").config.subject else { panic!("no server") };
    assert_eq!(server.command, format!("'{}'  -c '{}' -d . ./data $NODE", script.display(), settings.display()));
    assert_eq!(server.ready, "settings bin/serve");
}

#[test]
fn a_quoted_path_in_a_shell_command_starts_at_the_folder_of_the_file() {
    if can_trace().is_err() {
        return test_support::skip::skip("quoted paths of a server", "ptrace");
    }
    let folder = Folder::new();
    let [script, settings] = ["a b/my server.sh", "a b/settings"].map(|name| folder.write(name, ""));
    let [script, settings] = [script, settings].map(|path| format!("'{}'", path.display()));
    for (command, expected) in [
        ("'./my server.sh'", script.clone()),
        (r#" "./my server.sh" "./settings" "$NODE  a""#, format!(r#" {script} {settings} "$NODE  a""#)),
        (r"sh ./my\ server.sh # Ada's", format!("sh {script} # Ada's")),
        (
            "cat ./settings;cat <./settings|(cat ./settings)&",
            format!("cat {settings};cat <{settings}|(cat {settings})&"),
        ),
        (r"./my\ server.sh; true", format!("{script}; true")),
        (r#"bash -c "./settings -v; serve ./settings""#, format!(r#"bash -c "{settings} -v; serve {settings}""#)),
        ("bash -c 'serve ./settings'", format!("bash -c 'serve {}'", settings.replace('\'', r"'\''"))),
        ("serve --from='./settings' './settings;'", "serve --from='./settings' './settings;'".to_owned()),
        (r#"sed 's|./||' "a (./settings)" './ x'"#, r#"sed 's|./||' "a (./settings)" './ x'"#.to_owned()),
        (r#"sh -ec 'sed "s|./||"'"#, r#"sh -ec 'sed "s|./||"'"#.to_owned()),
        (r#"bash -c "serve ./settings -v""#, format!(r#"bash -c "serve {settings} -v""#)),
        (r#"bash -c 'sh "./my server.sh" -v'"#, format!("bash -c 'sh {} -v'", script.replace('\'', r"'\''"))),
    ] {
        let file = folder.write("a b/test.toml", format!("server = {command:?}\nready = 1\nclient = 'c'\n"));
        let options = with_file(&file, "-w queue --virtual-time").expect("a valid file");
        let NodeSource::Server(server) = options.config.subject else { panic!("no server") };
        assert_eq!(server.command, expected);
    }
}

#[test]
fn a_misspelled_key_is_refused_with_its_line_and_a_suggestion() {
    for (key, suggestion) in [
        ("node-cuont", "node-count"),
        ("time_limit", "time-limit"),
        ("Workload", "workload"),
        ("--rate", "rate"),
        ("args", "arguments"),
        ("time-budgte", "time-budget"),
    ] {
        let expected = format!("test.toml, line 3: unknown key \"{key}\"; did you mean \"{suggestion}\"?");
        let errors = errors(format!("# A comment\n\n{key} = 3\n"));
        assert!(errors.ends_with(&expected), "{errors}");
    }
}

#[test]
fn a_mistake_in_the_file_is_named() {
    for (file, expected) in [
        ("strict = 'yes'", "line 1: strict must be true or false"),
        ("rate = true", "line 1: rate must be a string or a number"),
        ("rate = [1, 2]", "line 1: rate must be a string or a number"),
        ("bin = 3", "line 1: bin must be a path in quotes"),
        ("nodes = ['a,b']", "line 1: nodes must be a list whose elements have no commas"),
        ("node = [['a']]", "line 1: node must be a string, a number, or a list of those"),
        ("seed = 1\nfirst-seed = 2", "line 2: first-seed sets --seed a second time"),
        ("rate = 1\nrate = 2", "line 2: this is not valid TOML: duplicate key"),
        ("\nworkload = echo", "line 2: this is not valid TOML: "),
        ("time-limit = 10s", "line 1: this is not valid TOML: "),
        ("[test]\nrate = 1", "line 1: unknown key \"test\"; options belong at the top of the file"),
        ("config = 'other.toml'", "line 1: a configuration file cannot name another one"),
        ("help = true", "line 1: unknown key \"help\""),
        ("rate = 'fast'", "test.toml, line 1: Failed to validate \"--rate fast\""),
        ("\nloss = 2", "test.toml, line 2: Failed to validate \"--loss 2\""),
        ("seeds = 0", "test.toml, line 1: Failed to validate \"--test-count 0\""),
        ("nodes = 3", "line 1: nodes takes the IDs of nodes, not their number; did you mean \"node-count\"?"),
        ("node = 3", "line 1: node takes the IDs of nodes"),
        ("op = 3", "line 1: unknown key \"op\""),
        ("server = 's'", "Missing required argument: --ready"),
    ] {
        assert!(errors(file).contains(expected), "{file}: {}", errors(file));
    }
    assert!(errors(b"# caf\xe9").contains("test.toml: line 1 is not valid UTF-8"));
    assert_eq!(errors("foo = 1\nbar = 2").matches("unknown key").count(), 2);
    let missing = with_file(Path::new("/nonexistent.toml"), "").expect_err("no file").to_string();
    assert!(missing.starts_with("Cannot read /nonexistent.toml: "), "{missing}");
    assert_matches!(with_file(Path::new("/nonexistent.toml"), "--help"), Err(Rejection::Help(_)));
}

#[test]
fn a_file_from_windows_gives_the_same_options() {
    let text = "\u{feff}workload = \"echo\"\r\nrate = 7\r\n";
    let utf_16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf_16] {
        assert_eq!(Folder::new().parse(bytes, ""), Ok(without_file("-w echo --rate 7")));
    }
}

#[test]
fn every_example_has_a_valid_file_whose_printed_command_needs_no_file() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let files = ["systems", "workloads"].map(|name| fs::read_dir(examples.join(name)).expect("a folder"));
    let files: Vec<_> = files.into_iter().flatten().map(|file| file.expect("a file").path()).collect();
    let (tests, programs): (Vec<_>, Vec<_>) = files.iter().partition(|it| it.to_string_lossy().ends_with(".test.toml"));
    let contents: String = tests.iter().map(|file| fs::read_to_string(file).expect("a text file")).collect();
    for program in programs.into_iter().filter(|path| path.is_file() && !path.ends_with(".DS_Store")) {
        let name = program.file_name().expect("a name").to_string_lossy();
        let is_library =
            ["adapter.", "client.", "described.", "etcd_client."].iter().any(|library| name.starts_with(library));
        assert!(is_library || contents.contains(&*name), "no configuration file uses {name}");
    }
    for file in tests {
        let config = match (with_file(file, ""), can_trace()) {
            (Err(rejection), Err(why)) if rejection == Rejection::error(&why) => continue,
            (parsed, _) => parsed.unwrap_or_else(|error| panic!("{}: {error}", file.display())).config,
        };
        let is_built = |path: &Path| path.to_string_lossy().contains("../../target/");
        for path in config.executables().iter().chain(&config.checker).filter(|path| path.starts_with(&examples)) {
            assert!(path.is_file() || is_built(path), "{}: {} is missing", file.display(), path.display());
        }
        // The path of a scenario is not a part of the test.
        let config = TestConfig { scenario: TestConfig::default().scenario, ..config };
        let replayed = TestOptions::parse(config.to_arguments(None).into_iter().map(Into::into));
        assert_eq!(replayed.map(|options| options.config), Ok::<TestConfig, _>(config), "{}", file.display());
    }
}
