//! Tests the event loop on pipes, sockets, files, terminals and `/dev/null`, with input split at arbitrary points.

use test_support::skip::skip;

use crate::event_loop::echo::{Echo, assert_same, numbered_lines, read_all, serve, write_all};
use proptest::prelude::*;
use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::thread;

fn pipe() -> (io::PipeReader, io::PipeWriter) {
    io::pipe().expect("a pipe is available")
}

/// Runs the event loop between two pipes, feeds it `bytes`, and returns its output.
fn through_pipes(bytes: &[u8], echo: Echo) -> Vec<u8> {
    let (input, to) = pipe();
    let (from, output) = pipe();
    let served = serve(input, output, echo);
    write_all(to, bytes.to_vec());
    let got = read_all(from);
    served.finish();
    got
}

#[test]
fn lines_are_echoed_intact_and_in_order() {
    let lines = numbered_lines(50_000);
    assert_same(&through_pipes(&lines, Echo::default()), &lines);
    assert_same(&through_pipes(&lines, Echo::ticking(1)), &lines);
}

#[test]
fn carriage_returns_and_empty_lines_are_passed_through() {
    assert_eq!(through_pipes(b"a\r\n\n\r\nb\n", Echo::default()), b"a\r\n\n\r\nb\n");
}

#[test]
fn a_last_line_without_newline_is_handled() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        assert_eq!(through_pipes(b"first\nlast", echo), b"first\nlast\n");
    }
    assert_eq!(through_pipes(b"", Echo::default()), b"");
}

#[test]
fn a_hang_up_right_after_data_loses_nothing() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let lines = numbered_lines(600);
        let (input, mut to) = pipe();
        to.write_all(&lines).expect("the data fits in the pipe buffer");
        to.write_all(b"last").expect("the data fits in the pipe buffer");
        drop(to);
        let (from, output) = pipe();
        let served = serve(input, output, echo);
        assert_same(&read_all(from), &[lines.as_slice(), b"last\n"].concat());
        served.finish();
    }
}

#[test]
fn one_socket_can_be_both_input_and_output() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let (ours, theirs) = UnixStream::pair().expect("create a socket pair");
        let served = serve(theirs.try_clone().expect("duplicate the descriptor"), theirs, echo);
        let lines = numbered_lines(20_000);
        let (mut to, expected) = (ours.try_clone().expect("duplicate the descriptor"), lines.clone());
        thread::spawn(move || {
            to.write_all(&lines).expect("write to the event loop");
            to.shutdown(std::net::Shutdown::Write).expect("the descriptor is open");
        });
        assert_same(&read_all(ours), &expected);
        served.finish();
    }
}

#[test]
#[cfg(target_os = "linux")]
fn every_packet_that_waits_in_a_socket_is_handled() {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
    use test_support::patience::HANG_LIMIT;

    for kind in [SocketType::SEQPACKET, SocketType::DGRAM] {
        let (to, input) = socketpair(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None).expect("create sockets");
        let lines = numbered_lines(5);
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            rustix::io::write(&to, line).expect("the packet fits in the socket");
        }
        let (mut from, output) = UnixStream::pair().expect("create sockets");
        from.set_read_timeout(Some(HANG_LIMIT)).expect("set a timeout");
        // With a timer, the loop polls its input, and gets one event for all packets.
        let served = serve(input, output, Echo::ticking(50));
        let mut echoed = vec![0; lines.len()];
        from.read_exact(&mut echoed).expect("every packet is echoed");
        assert_same(&echoed, &lines);

        // This packet is larger than the input buffer of a pipe.
        let large = [&vec![b'x'; 150_000][..], b"\n"].concat();
        rustix::io::write(&to, &large).expect("the packet fits in the socket");
        echoed.resize(large.len(), 0);
        from.read_exact(&mut echoed).expect("the whole packet is echoed");
        assert_same(&echoed, &large);
        rustix::io::write(&to, b"").expect("an empty packet ends the input");
        served.finish();
    }
}

#[test]
fn input_and_output_can_be_regular_files() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let lines = numbered_lines(50_000);
        let mut input = tempfile::tempfile().expect("the file is accessible");
        input.write_all(&lines).expect("write the file");
        input.rewind().expect("rewind the file");
        let mut output = tempfile::tempfile().expect("the file is accessible");
        serve(input, output.try_clone().expect("duplicate the descriptor"), echo).finish();
        output.rewind().expect("rewind the file");
        assert_same(&read_all(output), &lines);
    }
}

#[test]
fn input_and_output_can_be_dev_null() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let null = || File::options().read(true).write(true).open("/dev/null").expect("open /dev/null");
        serve(null(), null(), echo).finish();
    }
    let (input, mut to) = pipe();
    to.write_all(&numbered_lines(100)).expect("the data fits in the pipe buffer");
    drop(to);
    serve(input, File::create("/dev/null").expect("open /dev/null"), Echo::default()).finish();
}

/// Opens a pseudoterminal and returns the user's end and the program's end, unless the system has none.
pub(super) fn terminal() -> Option<(File, File)> {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY);
    let ours = ours.inspect_err(|_| skip("the event loop on a terminal", "pseudoterminals")).ok()?;
    // A child process of another test would keep the terminal from hanging up.
    rustix::io::fcntl_setfd(&ours, rustix::io::FdFlags::CLOEXEC).expect("set the flag");
    grantpt(&ours).expect("grant access to the terminal");
    unlockpt(&ours).expect("unlock the terminal");
    let name = ptsname(&ours, Vec::new()).expect("get the terminal's name");
    // Without `NOCTTY`, a test program that leads a session would adopt the terminal, and be killed by its hangup.
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let theirs = rustix::fs::open(name, flags, Mode::empty()).expect("open a pseudoterminal");
    Some((File::from(ours), File::from(theirs)))
}

#[test]
fn a_line_buffered_terminal_can_be_both_input_and_output() {
    for mut echo in [Echo::default(), Echo::ticking(1)] {
        echo.prompt = "> ";
        let Some((mut ours, theirs)) = terminal() else { return };
        let stdin: OwnedFd = theirs.try_clone().expect("duplicate the descriptor").into();
        let served = serve(stdin, theirs, echo);
        // Send three lines in one write, followed by Ctrl-D to end the input.
        ours.write_all(b"one\ntwo\nthree\n\x04").expect("write to the terminal");
        let mut replies = Vec::new();
        for line in BufReader::new(ours).lines().map_while(Result::ok) {
            if let Some(reply) = line.strip_prefix("> ") {
                replies.push(reply.to_owned());
            }
            if replies.len() == 3 {
                break;
            }
        }
        assert_eq!(replies, ["one", "two", "three"]);
        served.finish();
    }
}

/// Opening the master again would create another terminal.
#[test]
fn output_to_the_master_of_a_pseudoterminal_reaches_its_other_end() {
    let Some((master, other_end)) = terminal() else { return };
    let (input, to) = pipe();
    write_all(to, b"line\n".to_vec());
    serve(input, master.try_clone().expect("duplicate the descriptor"), Echo::default()).finish();
    (&master).write_all(b"later\n").expect("write to the terminal");
    assert_eq!(BufReader::new(other_end).lines().next().and_then(Result::ok).as_deref(), Some("line"));
}

#[test]
fn a_terminal_hangup_ends_the_event_loop() {
    let Some((ours, theirs)) = terminal() else { return };
    let served = serve(theirs, File::create("/dev/null").expect("open /dev/null"), Echo::ticking(1));
    drop(ours);
    served.finish();
}

/// Linux reports the hangup to the master as `EIO`.
#[test]
#[cfg(target_os = "linux")]
fn the_input_from_the_master_of_a_pseudoterminal_ends_when_the_other_end_is_closed() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let Some((master, mut other_end)) = terminal() else { return };
        other_end.write_all(b"last").expect("write to the terminal");
        drop(other_end);
        let (from, output) = pipe();
        serve(master, output, echo).finish();
        assert_eq!(read_all(from), b"last\n");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_failed_read_is_an_error() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        // Closing a socket that has unread data resets the connection.
        let (ours, mut theirs) = UnixStream::pair().expect("create a socket pair");
        theirs.write_all(b"unread").expect("write to the socket");
        drop(ours);
        let (_from, output) = pipe();
        let (served, _) = serve(theirs, output, echo).join();
        assert_eq!(served.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionReset));
    }
}

#[test]
fn lines_are_echoed_while_input_stays_open() {
    for echo in [Echo::default(), Echo::ticking(1000)] {
        let (input, mut to) = pipe();
        let (mut from, output) = pipe();
        let served = serve(input, output, echo);
        for _ in 0..1_000 {
            to.write_all(b"ping\nhalf").expect("write to the event loop");
            let mut reply = [0; 5];
            from.read_exact(&mut reply).expect("read the echo");
            to.write_all(b" a line\n").expect("write to the event loop");
            let mut reply = [0; 12];
            from.read_exact(&mut reply).expect("read the echo");
            assert_eq!(&reply, b"half a line\n");
        }
        drop(to);
        served.finish();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn lines_are_the_same_however_the_bytes_are_split(
        lengths in prop::collection::vec(prop_oneof![9 => 0..300_usize, 1 => 0..200_000_usize], 1..40),
        splits in prop::collection::vec((0..1_000_000_usize, any::<bool>()), 0..40),
        terminated: bool, ticking: bool,
    ) {
        let mut bytes = Vec::new();
        for (number, length) in lengths.into_iter().enumerate() {
            let letter = b"abcdefghijklmnopqrstuvwxyz"[number % 26];
            bytes.extend(std::iter::repeat_n(letter, length + 1));
            bytes.push(b'\n');
        }
        let expected = bytes.clone();
        if !terminated {
            bytes.pop();
        }
        let mut splits: Vec<_> = splits.into_iter().map(|(at, pause)| (at % bytes.len(), pause)).collect();
        splits.sort_unstable();
        let (input, mut to) = pipe();
        let (from, output) = pipe();
        let served = serve(input, output, if ticking { Echo::ticking(1) } else { Echo::default() });
        thread::spawn(move || {
            let mut written = 0;
            for (at, pause) in splits {
                to.write_all(&bytes[written..at]).expect("write to the event loop");
                written = at;
                if pause {
                    thread::sleep(std::time::Duration::from_micros(200));
                }
            }
            to.write_all(&bytes[written..]).expect("write to the event loop");
        });
        assert_same(&read_all(from), &expected);
        served.finish();
    }
}
