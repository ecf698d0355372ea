//! The cheapest possible node: it reads, scans and writes, and validates nothing.
//!
//! The node handles `init`, `echo`, `generate`, `broadcast` and `read`. It relies on the exact format of the
//! benchmarks' requests: `id`, `src`, `dest` and `body` come in that order, and the body has its `type`, at most one
//! other field, and then `msg_id`. No string contains an escape, and every broadcast value is a small integer.
//!
//! The node also takes the values from a `gossip` message, whose first list must be `ops`. It sends no gossip. With
//! `--timer`, the node waits for a timer as well as for input. With `--delay`, it holds each reply back for 50 ms.

#[path = "../stdin.rs"]
mod stdin;
#[path = "../stdout.rs"]
mod stdout;

use std::io;

use memchr::memchr;

const BUFFER: usize = 128 << 10;

/// Output is written as soon as it would fill a pipe, so that it stays in the cache.
const PIPE_CAPACITY: usize = 64 << 10;

#[derive(Default)]
struct Node {
    out: Vec<u8>,
    /// Whether each integer has been broadcast.
    is_known: Vec<bool>,
    /// The known integers as text, each preceded by a comma.
    known: Vec<u8>,
}

/// Removes the text up to and including the next `end` byte, and returns the part before that byte.
fn take<'a>(text: &mut &'a [u8], end: u8) -> &'a [u8] {
    let at = text.iter().position(|byte| *byte == end).expect("a request in the expected format");
    let taken = &text[..at];
    *text = &text[at + 1..];
    taken
}

/// Removes a key and its string value, and returns the value without its quotes.
fn take_string<'a>(text: &mut &'a [u8], key: &str) -> &'a [u8] {
    *text = &text[key.len()..];
    take(text, b'"')
}

impl Node {
    /// Handles one line, and appends the reply, if any, to `self.out`.
    fn reply(&mut self, mut line: &[u8]) {
        // Skip the `id`.
        take(&mut line, b',');
        let src = take_string(&mut line, r#""src":""#);
        let dest = take_string(&mut line, r#","dest":""#);
        let kind = take_string(&mut line, r#","body":{"type":""#);
        if kind == b"gossip" {
            return self.merge(line);
        }

        // The rest of the line is an optional field, followed by `,"msg_id":ID}}`.
        let colon = line.iter().rposition(|byte| *byte == b':').expect("a msg_id");
        let field = &line[..colon - r#","msg_id""#.len()];
        let id = &line[colon + 1..line.len() - "}}".len()];

        let out = &mut self.out;
        out.extend_from_slice(br#"{"src":""#);
        out.extend_from_slice(dest);
        out.extend_from_slice(br#"","dest":""#);
        out.extend_from_slice(src);
        out.extend_from_slice(br#"","body":{"type":""#);
        out.extend_from_slice(kind);
        out.extend_from_slice(br#"_ok","in_reply_to":"#);
        out.extend_from_slice(id);

        // The first letter tells `echo`, `generate`, `read` and `broadcast` apart.
        match kind[0] {
            b'e' => out.extend_from_slice(field),
            b'g' => {
                out.extend_from_slice(br#","id":"#);
                out.extend_from_slice(id);
            }
            b'r' => {
                out.extend_from_slice(br#","messages":["#);
                let without_first_comma = self.known.get(1..).unwrap_or_default();
                out.extend_from_slice(without_first_comma);
                out.push(b']');
            }
            b'b' => self.insert(&field[r#","message":"#.len()..]),
            _ => {}
        }
        self.out.extend_from_slice(b"}}\n");
    }

    /// Inserts the values of a gossip message.
    fn merge(&mut self, mut body: &[u8]) {
        take(&mut body, b'[');
        take(&mut body, b']').split(|byte| *byte == b',').for_each(|digits| self.insert(digits));
    }

    /// Adds the integer with these decimal digits, unless it is known.
    fn insert(&mut self, digits: &[u8]) {
        let value = digits.iter().fold(0, |value, digit| value * 10 + usize::from(digit - b'0'));
        if value >= self.is_known.len() {
            self.is_known.resize(value + 1, false);
        }
        let was_known = std::mem::replace(&mut self.is_known[value], true);
        if !was_known {
            self.known.push(b',');
            self.known.extend_from_slice(digits);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        stdout::write_all(&self.out)?;
        self.out.clear();
        Ok(())
    }
}

/// Returns a function that waits for input while a periodic timer runs. An edge-triggered epoll with a timerfd is the
/// cheapest way to poll for both: it reads no clock, and the kernel does not start a timer for each wait.
#[cfg(target_os = "linux")]
fn wait_with_timer() -> io::Result<impl FnMut() -> io::Result<()>> {
    use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
    use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

    const INPUT: u64 = 0;
    const TIMER: u64 = 1;
    const PERIOD: Timespec = Timespec { tv_sec: 0, tv_nsec: 500_000_000 };

    let timer = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::empty())?;
    time::timerfd_settime(&timer, TimerfdTimerFlags::empty(), &Itimerspec { it_interval: PERIOD, it_value: PERIOD })?;
    let poll = epoll::create(CreateFlags::empty())?;
    epoll::add(&poll, rustix::stdio::stdin(), EventData::new_u64(INPUT), EventFlags::IN | EventFlags::ET)?;
    epoll::add(&poll, &timer, EventData::new_u64(TIMER), EventFlags::IN)?;

    // No further edge follows a hangup, so the function then stops waiting.
    let mut is_closed = false;
    Ok(move || {
        while !is_closed {
            let mut events = [std::mem::MaybeUninit::uninit()];
            // Without a timeout, a successful wait returns an event.
            let (ready, _) = epoll::wait(&poll, &mut events, None)?;
            let epoll::Event { flags, data, .. } = ready[0];
            if data.u64() == INPUT {
                is_closed = flags.contains(EventFlags::HUP);
                break;
            }
            // Reading the number of expirations clears the event.
            rustix::io::read(&timer, &mut [0; size_of::<u64>()])?;
        }
        Ok(())
    })
}

/// Replies to each request after a fixed delay. A timerfd is the most punctual timer, because the kernel adds no slack
/// to it. Relies on each request arriving in one piece.
#[cfg(target_os = "linux")]
fn serve_with_delay() -> io::Result<()> {
    use std::collections::VecDeque;

    use rustix::event::{PollFd, PollFlags, poll};
    use rustix::time::{self, ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

    const DELAY: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
    const NEVER: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

    let input = rustix::stdio::stdin();
    let timer = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::empty())?;
    let now = || time::clock_gettime(ClockId::Monotonic);
    let mut node = Node::default();
    let buffer = stdin::buffer(BUFFER);
    let mut waiting = VecDeque::new();
    let mut timer_deadline = NEVER;

    loop {
        let mut sources = [PollFd::new(&input, PollFlags::IN), PollFd::new(&timer, PollFlags::IN)];
        poll(&mut sources, None)?;
        let [input_source, _] = &sources;
        if !input_source.revents().is_empty() {
            let length = rustix::io::read(input, &mut *buffer)?;
            // Requests arrive whole, so only the empty read at the end of the input lacks a final newline.
            let Some(lines) = buffer[..length].strip_suffix(b"\n") else { return Ok(()) };
            for line in lines.split(|byte| *byte == b'\n') {
                node.reply(line);
            }
            let due = now() + DELAY;
            let replies = std::mem::take(&mut node.out);
            waiting.push_back((due, replies));
        }

        while let Some((_, replies)) = waiting.front().filter(|(due, _)| *due <= now()) {
            node.out.extend_from_slice(replies);
            waiting.pop_front();
        }
        node.flush()?;

        // Set the timer only if the earliest deadline has changed. Setting it also clears an expiration.
        let next = waiting.front().map_or(NEVER, |(due, _)| *due);
        if next != timer_deadline {
            timer_deadline = next;
            let one_shot = Itimerspec { it_interval: NEVER, it_value: next };
            time::timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &one_shot)?;
        }
    }
}

fn main() -> io::Result<()> {
    match std::env::args().nth(1).as_deref() {
        None => serve(|| Ok(())),
        #[cfg(target_os = "linux")]
        Some("--timer") => serve(wait_with_timer()?),
        #[cfg(target_os = "linux")]
        Some("--delay") => serve_with_delay(),
        Some(_) => Err(io::Error::other("the only options are --timer and --delay, which need Linux")),
    }
}

/// Handles the input until its end, and calls `wait` before each read.
fn serve(mut wait: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut node = Node::default();
    let buffer = stdin::buffer(BUFFER);
    let mut end = 0;
    loop {
        wait()?;
        let length = rustix::io::read(rustix::stdio::stdin(), &mut buffer[end..])?;
        if length == 0 {
            return Ok(());
        }
        end += length;

        let mut start = 0;
        while let Some(line_length) = memchr(b'\n', &buffer[start..end]) {
            node.reply(&buffer[start..start + line_length]);
            start += line_length + 1;
            if node.out.len() > PIPE_CAPACITY {
                node.flush()?;
            }
        }
        node.flush()?;

        // Keep an incomplete line for the next read.
        buffer.copy_within(start..end, 0);
        end -= start;
    }
}
