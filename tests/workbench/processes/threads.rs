//! Changes how many tests the standard harness runs at once by default.
//!
//! A run in real time sleeps for up to 20 seconds and uses almost no processor time. With one test per core, this
//! program would take three minutes on two cores. Cargo cannot set a variable for a single test program, so the program
//! sets it before `main`. `--test-threads` and `RUST_TEST_THREADS` still take precedence.

#![expect(unsafe_code, reason = "safe code cannot run before `main`")]

const VARIABLE: &str = "RUST_TEST_THREADS";
const THREADS: &str = "16";

// SAFETY: the loader calls the functions in this section before `main`, and the function needs nothing that `main` sets
// up.
#[used]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
static BEFORE_MAIN: extern "C" fn() = set_default;

extern "C" fn set_default() {
    if std::env::var_os(VARIABLE).is_none() {
        // SAFETY: no other thread exists yet.
        unsafe { std::env::set_var(VARIABLE, THREADS) };
    }
}
