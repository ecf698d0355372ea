//! Tests on shortened samples of real crash output from each language runtime.

use super::*;

fn lines(text: &str) -> Vec<String> {
    text.lines().map(str::to_owned).collect()
}

/// The test cases: a description, the crash output, and the expected cause.
const SAMPLES: [(&str, &str, &str); 29] = [
    (
        "Node.js, a panic of Rust in WebAssembly",
        "panicked at crates/loro-internal/src/dag.rs:351:55:
called `Option::unwrap()` on a `None` value
in the second line of the message

Stack:

Error
    at module.exports.__wbg_new_8a6f238a6ece86ea (/me/node_modules/loro-crdt/nodejs/loro_wasm.js:7230:17)
    at wasm://wasm/00bd7cb6:wasm-function[1459]:0x195b30


wasm://wasm/00bd7cb6:1


RuntimeError: unreachable
    at wasm://wasm/00bd7cb6:wasm-function[9252]:0x2cbef6

Node.js v20.20.2",
        "panicked at crates/loro-internal/src/dag.rs:351:55: called `Option::unwrap()` on a `None` value",
    ),
    (
        "Node.js, a trap in WebAssembly",
        "wasm://wasm/6e0f1a2b:1


RuntimeError: divide by zero
    at wasm://wasm/6e0f1a2b:wasm-function[0]:0x25

Node.js v20.20.2",
        "RuntimeError: divide by zero",
    ),
    (
        "Node.js, an error after a panic in WebAssembly that was caught",
        "panicked at src/store.rs:114:42:
the parent is missing

Stack:

Error
    at wasm://wasm/00bd7cb6:wasm-function[1459]:0x195b30

/me/node.js:9
  reply(result.value);
               ^

TypeError: Cannot read properties of undefined (reading 'value')
    at handle (/me/node.js:9:16)

Node.js v20.20.2",
        "TypeError: Cannot read properties of undefined (reading 'value') (/me/node.js:9:16)",
    ),
    (
        "Go, a map without a lock",
        "2026/12/24 16:47:26 Received {c3 n1}
fatal error: concurrent map writes

goroutine 41 [running]:
runtime.throw({0x4b1f3a?, 0x0?})
\t/usr/lib/go-1.19/src/runtime/panic.go:1047 +0x5d
main.main.func2({{0xc0000b2000, 0x2}})
\t/home/me/node/main.go:33 +0x1d
created by github.com/jepsen-io/maelstrom/demo/go.(*Node).Run
\t/home/me/go/pkg/mod/github.com/jepsen-io/maelstrom/demo/go@v0.0.0-2023/node.go:166 +0x3f5

goroutine 1 [IO wait]:
main.serve()
\t/home/me/node/main.go:71 +0x8a
exit status 2",
        "fatal error: concurrent map writes (/home/me/node/main.go:33)",
    ),
    (
        "Go, built with -trimpath",
        "panic: assignment to entry in nil map

goroutine 1 [running]:
runtime.mapassign_faststr(0x0?, 0x0, {0x47d0e7, 0x1})
\truntime/map_faststr.go:205 +0x3a
main.store(...)
\tnode/main.go:12
main.main()
\tnode/main.go:30 +0x2e",
        "panic: assignment to entry in nil map (node/main.go:12)",
    ),
    (
        "Python",
        "Traceback (most recent call last):
  File \"/home/me/node.py\", line 8, in <module>
    json.loads(line)
    ~~~~~~~~~~^^^^^^
  File \"/usr/lib/python3.11/json/decoder.py\", line 353, in raw_decode
    obj, end = self.scan_once(s, idx)
json.decoder.JSONDecodeError: Expecting value: line 1 column 2 (char 1)",
        "json.decoder.JSONDecodeError: Expecting value: line 1 column 2 (char 1) (/home/me/node.py:8)",
    ),
    (
        "Python, a thread, and an exception while another was handled",
        "Exception in thread Thread-1 (reader):
Traceback (most recent call last):
  File \"/home/me/node.py\", line 4, in reader
    waiting.pop(75)
KeyError: 75

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File \"/usr/lib/python3.11/threading.py\", line 982, in run
    self._target(*self._args, **self._kwargs)
  File \"/home/me/node.py\", line 6, in reader
    raise queue.Empty
_queue.Empty",
        "_queue.Empty (/home/me/node.py:6)",
    ),
    (
        "Python, a program that cannot be parsed",
        "  File \"/home/me/node.py\", line 3
    def handle(message)
                       ^
SyntaxError: expected ':'",
        "SyntaxError: expected ':' (/home/me/node.py:3)",
    ),
    (
        "Java",
        "Exception in thread \"main\" java.util.ConcurrentModificationException
\tat java.base/java.util.ArrayList$Itr.checkForComodification(ArrayList.java:1013)
\tat java.base/java.util.ArrayList$Itr.next(ArrayList.java:967)
\tat com.me.Node.gossip(Node.java:8)
\tat com.me.Node.main(Node.java:40)
stopping",
        "Exception in thread \"main\" java.util.ConcurrentModificationException (Node.java:8)",
    ),
    (
        "Java, an exception with a cause",
        "Exception in thread \"reader\" java.lang.RuntimeException: handling broadcast
\tat Node.handle(Node.java:3)
\tat java.base/java.lang.Thread.run(Thread.java:840)
Caused by: java.lang.NullPointerException: no such key
\tat java.base/java.util.Objects.requireNonNull(Objects.java:233)
\tat Node.find(Node.java:17)
\t... 2 more",
        "Exception in thread \"reader\" java.lang.RuntimeException: handling broadcast; Caused by: \
         java.lang.NullPointerException: no such key (Node.java:17)",
    ),
    (
        "Rust",
        "KeyError: of an earlier time

thread 'main' (4711) panicked at src/main.rs:3:5:
no such node
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace",
        "thread 'main' (4711) panicked at src/main.rs:3:5: no such node",
    ),
    (
        "Rust, in the standard library, with a backtrace",
        "thread 'main' panicked at /rustc/5980761/library/core/src/option.rs:2245:5:
no entry found for key
stack backtrace:
   0: __rustc::rust_begin_unwind
             at /rustc/5980761/library/std/src/panicking.rs:689:5
   1: node::handle
             at ./src/node.rs:2:47
note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.",
        "thread 'main' panicked at /rustc/5980761/library/core/src/option.rs:2245:5: no entry found for key \
         (./src/node.rs:2:47)",
    ),
    (
        "Node.js",
        "/home/me/node.js:2
async function handle(m) { handlers[m.type](m); }
                                           ^

TypeError: handlers[m.type] is not a function
    at handle (/home/me/node.js:2:44)
    at Module._compile (node:internal/modules/cjs/loader:1521:14)

Node.js v20.20.2",
        "TypeError: handlers[m.type] is not a function (/home/me/node.js:2:44)",
    ),
    (
        "Node.js, an error with more than one line and a field",
        "AssertionError [ERR_ASSERTION]: Expected values to be strictly equal:

1 !== 2

    at new AssertionError (node:internal/assert/assertion_error:483:5)
    at /home/me/node.js:7:8 {
  code: 'ERR_ASSERTION'
}

Node.js v20.20.2",
        "AssertionError [ERR_ASSERTION]: Expected values to be strictly equal: (/home/me/node.js:7:8)",
    ),
    (
        "Node.js, an error event",
        "node:events:502
      throw er; // Unhandled 'error' event
      ^

Error: ENOENT: no such file or directory, open 'log'
Emitted 'error' event on WriteStream instance at:
    at emitErrorNT (node:internal/streams/destroy:169:8) {
  errno: -2
}

Node.js v20.20.2",
        "Error: ENOENT: no such file or directory, open 'log' (node:internal/streams/destroy:169:8)",
    ),
    (
        "Node.js, an error event whose error has frames",
        "OpenError: Corruption
    at open (/home/me/node.js:4:9)
Emitted 'error' event on Store instance at:
    at /home/me/node.js:9:3

Node.js v20.20.2",
        "OpenError: Corruption (/home/me/node.js:4:9)",
    ),
    (
        ".NET",
        "Unhandled exception. System.InvalidOperationException: handling broadcast
 ---> System.Collections.Generic.KeyNotFoundException: The given key 'x' was not present in the dictionary.
   at System.Collections.Generic.Dictionary`2.get_Item(TKey key)
   at Node.Handle(Dictionary`2 m) in /home/me/Program.cs:line 2
   --- End of inner exception stack trace ---
   at Node.<>c.<Main>b__1_1() in /home/me/Program.cs:line 3",
        "Unhandled exception. System.InvalidOperationException: handling broadcast; ---> \
         System.Collections.Generic.KeyNotFoundException: The given key 'x' was not present in the dictionary. \
         (/home/me/Program.cs:2)",
    ),
    (
        "Erlang, a process",
        "=ERROR REPORT==== 24-Dec-2026::16:50:52.345893 ===
Error in process <0.83.0> with exit value:
{{badkey,75},
 [{erlang,map_get,[75,#{}],[{error_info,#{module => erl_erts_errors}}]},
  {lists,foreach,2,[{file,\"lists.erl\"},{line,1342}]},
  {node,handle,1,[{file,\"node.erl\"},{line,4}]}]}
",
        "Error in process <0.83.0> with exit value: {{badkey,75}, (node.erl:4)",
    ),
    (
        "Erlang, a script",
        "escript: exception error: bad key: 75
  in function  map_get/2
     called as map_get(75,#{})
  in call from node:handle/1 (node.escript:3)
  in call from escript:run/2 (escript.erl:908)",
        "escript: exception error: bad key: 75 (node.escript:3)",
    ),
    (
        "Elixir",
        "** (KeyError) key 75 not found in:

    %{}

    :erlang.map_get(75, %{})
    (elixir 1.19.4) lib/map.ex:31: Map.fetch!/2
    node.exs:2: Gossip.handle/1
    node.exs:6: (file)",
        "** (KeyError) key 75 not found in: %{} (node.exs:2)",
    ),
    (
        "Ruby",
        "node.rb:1:in `fetch': key not found: :x (KeyError)
\tfrom node.rb:1:in `handle'
\tfrom node.rb:4:in `<main>'",
        "node.rb:1:in `fetch': key not found: :x (KeyError) (node.rb:1)",
    ),
    (
        "C++",
        "terminate called after throwing an instance of 'std::out_of_range'
  what():  map::at",
        "terminate called after throwing an instance of 'std::out_of_range'; what():  map::at",
    ),
    ("C", "node: node.c:3: main: Assertion `c > 1' failed.", "node: node.c:3: main: Assertion `c > 1' failed."),
    (
        "AddressSanitizer",
        "=================================================================
==12938==ERROR: AddressSanitizer: heap-use-after-free on address 0x60200000001a at pc 0x56080d9921cb
WRITE of size 1 at 0x60200000001a thread T0
    #0 0x7f642acb89cf in memcpy ../../../../src/libsanitizer/asan/asan_interceptors.cpp:827
    #1 0x56080d9921ca in handle /home/me/node.c:3

allocated by thread T0 here:
    #1 0x56080d99218a in main /home/me/node.c:9

SUMMARY: AddressSanitizer: heap-use-after-free /home/me/node.c:3 in handle
Shadow bytes around the buggy address:
  0x0c047fff7fb0: 00 00 00 00 00 00 00 00",
        "==12938==ERROR: AddressSanitizer: heap-use-after-free on address 0x60200000001a at pc 0x56080d9921cb \
         (/home/me/node.c:3)",
    ),
    (
        "Go's race detector",
        "==================
WARNING: DATA RACE
Read at 0x00c00007c180 by goroutine 10:
  runtime.mapiterinit()
      /usr/lib/go-1.19/src/runtime/map.go:815 +0x0
  main.main.func4()
      /home/me/main.go:34 +0xcb

Previous write at 0x00c00007c180 by main goroutine:
  runtime.mapassign()
      /usr/lib/go-1.19/src/runtime/map.go:578 +0x0
  main.main.func2()
      /home/me/main.go:18 +0x144

Goroutine 10 (running) created at:
  main.main()
      /home/me/main.go:39 +0x4c5",
        "data race: write at /home/me/main.go:18, read at /home/me/main.go:34",
    ),
    (
        "ThreadSanitizer",
        "==================
WARNING: ThreadSanitizer: data race (pid=12905)
  Atomic read of size 4 at 0x55e8eee6c05c by thread T2:
    #0 add<int, char> /home/me/node.cpp:4:7 (node+0x11e9)

  Previous write of size 4 at 0x55e8eee6c05c by thread T1 (mutexes: write M0):
    #0 memcpy <null> (libtsan.so.2+0x5e686)
    #1 node::add::h0f2c /home/me/src/main.rs:6:9 (node+0x1201) (BuildId: 1e830c26)

  Location is global 'counter' of size 4 at 0x55e8eee6c05c (node+0x405c)

  Thread T2 (tid=12908, running) created by main thread at:
    #1 main /home/me/node.cpp:5 (node+0x1276)",
        "data race: read at /home/me/node.cpp:4:7, write at /home/me/src/main.rs:6:9",
    ),
    ("the program's own error message", "started\nERROR: token too long\n\n", "ERROR: token too long"),
    (
        "an unknown option",
        "error: unexpected argument '--fast' found

Usage: node [OPTIONS]

For more information, try '--help'.",
        "error: unexpected argument '--fast' found",
    ),
    (
        "an exception that the program survived",
        "Traceback (most recent call last):
  File \"/home/me/node.py\", line 8, in <module>
KeyError: 4
retrying
out of memory",
        "out of memory",
    ),
];

#[test]
fn the_cause_and_location_are_extracted_for_each_runtime() {
    let wrong = SAMPLES.iter().filter_map(|(runtime, text, expected)| {
        let found = cause(&lines(text)).unwrap_or_default();
        (found != *expected).then(|| format!("{runtime}: {found}"))
    });
    assert_eq!(wrong.collect::<Vec<_>>(), [""; 0]);
    for (runtime, text, expected) in SAMPLES {
        let written = lines(text);
        // A saved run keeps only the excerpt, which must yield the same cause.
        let stored = excerpt(&written);
        assert!(stored.len() <= 6 && stored.iter().all(|line| written.contains(line)), "{runtime}: {stored:?}");
        assert_eq!(cause(&stored).as_deref(), Some(expected), "{runtime}: {stored:?}");
    }
    assert_eq!((cause(&lines("\n \n")), excerpt(&[])), (None, Vec::new()));
    assert_eq!(excerpt(&["x".repeat(1_000)])[0].chars().count(), MAX_CHARS + 1);
}

#[test]
fn an_error_that_rust_returns_from_main_keeps_its_causes_and_its_own_line() {
    let error = "Error: bad request\n\nCaused by:\n    no such key\n";
    let own = "   1: node::handle\n             at ./src/main.rs:4:9\n";
    let libc = "   2: __libc_start_main_impl\n             at ./csu/../csu/libc-start.c:360:3\n   3: _start";
    for (rest, location) in [
        (String::new(), None),
        (format!("\nStack backtrace:\n{libc}"), None),
        (format!("\nStack backtrace:\n{own}{libc}"), Some(("./src/main.rs".to_owned(), 4))),
    ] {
        let stored = excerpt(&lines(&format!("{error}{rest}")));
        assert_eq!(stored[..3], ["Error: bad request", "Caused by:", "    no such key"]);
        assert_eq!((own_location(&stored), excerpt(&stored)), (location, stored));
    }
}

#[test]
fn a_long_list_of_causes_keeps_the_root_cause() {
    let mut written = lines("Error: bad request\n\nCaused by:");
    written.extend((0..9).map(|depth| format!("    {depth}: reason")));
    assert_eq!(cause(&excerpt(&written)).as_deref(), Some("Error: bad request; 8: reason"));
}

#[test]
fn the_rest_of_a_backtrace_that_another_thread_split_is_no_new_error() {
    let mut parser = TraceParser::default();
    let lines = ["thread 'a' panicked at src/a.rs:4:3:", "boom", "a log", "::poll", "   at /lib/task.rs:42:21"];
    for line in lines {
        parser.read(Time::ZERO, line);
    }
    assert_eq!(parser.found().len(), 1, "{:?}", parser.found());
}
