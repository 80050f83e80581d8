//! Collects the kernel's diagnostics for a hung thread.

use std::fs;

/// State, wait channel and kernel stack of a thread, on one line, as far as the kernel tells.
#[must_use]
pub(super) fn of_thread(thread: u64) -> String {
    let read = |file: &str| fs::read_to_string(format!("/proc/self/task/{thread}/{file}"));
    let mut out = Vec::new();
    if let Ok(stat) = read("stat") {
        // The name is in parentheses and may hold anything, parentheses too.
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
        out.extend(state.map(|s| format!("thread {thread} is in state {s} ({})", in_words(s))));
    }
    if let Ok(channel) = read("wchan")
        && !matches!(channel.trim(), "" | "0")
    {
        out.push(format!("waits in {}", channel.trim()));
    }
    if let Ok(stack) = read("stack") {
        let frames: Vec<&str> = stack.lines().filter_map(frame).take(16).collect();
        if !frames.is_empty() {
            out.push(format!("kernel stack: {}", frames.join(" < ")));
        }
    }
    out.join("; ")
}

/// `[<0>] futex_wait+0x12/0x30` is `futex_wait`.
fn frame(line: &str) -> Option<&str> {
    line.split_whitespace().nth(1)?.split('+').next()
}

const fn in_words(state: char) -> &'static str {
    match state {
        'R' => "it runs",
        'S' => "it sleeps",
        'D' => "it sleeps and cannot be interrupted, not even by SIGKILL",
        'T' | 't' => "it is stopped",
        'Z' | 'X' => "it is dead",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleeping_thread_is_described() {
        let (tell, told) = std::sync::mpsc::channel();
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            tell.send(nix::unistd::gettid()).unwrap();
            let _ = stopped.recv();
        });
        let id = u64::try_from(told.recv().unwrap().as_raw()).unwrap();
        let mut text = of_thread(id);
        while !text.contains("state S") {
            std::thread::yield_now();
            text = of_thread(id);
        }
        if nix::unistd::geteuid().is_root() {
            assert!(text.contains("kernel stack: ") && text.contains("futex"), "{text}");
        } else {
            wolfpack_skip::skip("reading a kernel stack needs root");
        }
        drop(stop);
        thread.join().unwrap();
        assert_eq!(of_thread(u64::MAX), "");
        assert_eq!(frame("[<0>] futex_wait+0x12/0x30"), Some("futex_wait"));
    }
}
