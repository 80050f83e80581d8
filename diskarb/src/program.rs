//! Custom witness (`program:/PATH ARGUMENT ...`): an external program keeps the blocks in a store
//! of its choice. Exclusion: none.
//!
//! The program is started once per session and answers each line of JSON with one line
//! (docs/witness.md). The register's rules stay in this crate. The program only has to give the
//! guarantees of a disk, and to end this node's previous session when a new one is opened.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use wolfpack_types::disk::{DiskOp, DiskOutcome};
use wolfpack_types::membership::PROGRAM_WITNESS;
use wolfpack_witness::BLOCK;

use crate::device::{
    CONNECT_TIMEOUT, Capacity, Device, Identity, Late, Naming, OpenError, ScsiDevice,
};
use crate::files::worker::ILLEGAL;

/// Bytes of an answer: far more than the largest read has.
const LINE_MAX: usize = 8 << 20;

#[derive(Deserialize, Default, Debug)]
#[serde(default)]
struct Answer {
    error: Option<String>,
    blocks: u64,
    blank: bool,
    data: String,
}

/// A process of the program. It ends with this.
#[derive(Debug)]
struct Session {
    child: Child,
    line: BufReader<UnixStream>,
    /// Of an answer that is not whole yet.
    read: Vec<u8>,
}

impl Drop for Session {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Session {
    fn start(command: &str) -> Result<Self, String> {
        let mut words = command.split_whitespace();
        let path = words.next().map(Path::new).filter(|path| path.is_absolute());
        let path = path.ok_or("the program must be named by an absolute path")?;
        wolfpack_host::trust::program(path, 0)?;
        let start = || {
            let (ours, theirs) = UnixStream::pair()?;
            let input = OwnedFd::from(theirs.try_clone()?);
            let output = OwnedFd::from(theirs);
            #[expect(
                clippy::disallowed_methods,
                reason = "the witness's program stays, and answers on a socket"
            )]
            let mut command = Command::new(path);
            // What it says on standard error goes to the service's journal. It is not to speak to systemd.
            command
                .args(words)
                .env_remove("NOTIFY_SOCKET")
                .stdin(Stdio::from(input))
                .stdout(Stdio::from(output));
            Ok(Self { child: command.spawn()?, line: BufReader::new(ours), read: Vec::new() })
        };
        start().map_err(|e: io::Error| format!("cannot start {}: {e}", path.display()))
    }

    /// None: no answer in time.
    fn ask(&mut self, request: &Value, timeout: Duration) -> Result<Option<Answer>, String> {
        let until = Instant::now() + timeout;
        let mut stream = self.line.get_ref();
        let sent = stream.set_write_timeout(Some(timeout.max(Duration::from_millis(1))));
        let sent = sent.and_then(|()| stream.write_all(format!("{request}\n").as_bytes()));
        sent.map_err(|e| format!("the program takes no request: {e}"))?;
        self.wait(until)
    }

    fn wait(&mut self, until: Instant) -> Result<Option<Answer>, String> {
        let broken = |e: io::Error| format!("cannot read the program's answer: {e}");
        while !self.read.ends_with(b"\n") {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            if self.read.len() >= LINE_MAX {
                return Err(format!("the program's answer is longer than {LINE_MAX} bytes"));
            }
            self.line.get_ref().set_read_timeout(Some(left)).map_err(broken)?;
            // A piece at a time: each call of the kernel may take the whole timeout.
            let ready = match self.line.fill_buf() {
                Ok([]) => return Err("the program has ended: see the journal of wolfpackd".into()),
                Ok(ready) => ready.len() as u64,
                Err(e)
                    if matches!(
                        e.kind(),
                        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
                    ) =>
                {
                    continue;
                }
                Err(e) => return Err(broken(e)),
            };
            self.line.by_ref().take(ready).read_until(b'\n', &mut self.read).map_err(broken)?;
        }
        let answer: Answer = serde_json::from_slice(&std::mem::take(&mut self.read))
            .map_err(|e| format!("the program's answer is not understood: {e}"))?;
        match answer.error {
            Some(why) => Err(why.chars().filter(|c| !c.is_control()).take(500).collect()),
            None => Ok(Some(answer)),
        }
    }
}

#[derive(Debug)]
struct Program {
    place: String,
    naming: Naming,
    /// None after it has ended.
    session: Option<Session>,
    /// A command has not been answered in time.
    late: bool,
    blocks: u64,
    blank: bool,
    identity: Identity,
}

/// Opens it; none if the name is of another kind.
pub(crate) fn open(place: &str, naming: &Naming) -> Option<Result<Device, OpenError>> {
    if !place.starts_with(PROGRAM_WITNESS) {
        return None;
    }
    let mut program = Program {
        place: place.to_owned(),
        naming: *naming,
        session: None,
        late: false,
        blocks: 0,
        blank: false,
        identity: Identity { product: "program".to_owned(), ..Identity::default() },
    };
    Some(program.reconnect().map(|()| Box::new(program) as Device))
}

impl ScsiDevice for Program {
    fn execute(&mut self, op: &DiskOp, deadline: Duration) -> DiskOutcome {
        if self.late {
            return DiskOutcome::Timeout;
        }
        let (request, bytes) = match op {
            DiskOp::Test => (json!({ "op": "test" }), 0),
            DiskOp::Read { lba, blocks } => {
                (json!({ "op": "read", "first": lba, "blocks": blocks }), *blocks as usize * BLOCK)
            }
            DiskOp::Write { lba, data } => {
                (json!({ "op": "write", "first": lba, "data": STANDARD.encode(data) }), 0)
            }
            _ => return ILLEGAL,
        };
        let Some(session) = &mut self.session else {
            return DiskOutcome::Transport("there is no session".into());
        };
        let why = match session.ask(&request, deadline) {
            Ok(None) => {
                self.late = true;
                return DiskOutcome::Timeout;
            }
            Ok(Some(answer)) => match STANDARD.decode(answer.data) {
                Ok(data) if data.len() == bytes => return DiskOutcome::Good(data),
                _ => format!("the program has not answered with {bytes} bytes in Base64"),
            },
            Err(why) => why,
        };
        self.session = None;
        DiskOutcome::Transport(why)
    }

    fn late(&mut self, wait: Duration) -> Late {
        if !self.late {
            return Late::Ended;
        }
        match self.session.as_mut().map(|session| session.wait(Instant::now() + wait)) {
            Some(Ok(Some(_))) => {
                self.late = false;
                Late::Ended
            }
            Some(Ok(None)) => Late::Pending,
            // After an error nobody knows whether the store will still carry it out.
            Some(Err(_)) | None => {
                self.session = None;
                Late::SessionLost
            }
        }
    }

    fn connected(&self) -> bool {
        self.session.is_some()
    }

    fn reconnect(&mut self) -> Result<(), OpenError> {
        self.session = None;
        let failed = |why| OpenError::Files { place: self.place.clone(), why };
        let mut session = Session::start(&self.place[PROGRAM_WITNESS.len()..]).map_err(failed)?;
        let Naming { cluster, node, purpose } = self.naming;
        let request =
            json!({ "op": "open", "session": format!("{cluster}-{node}-{}", purpose as u8) });
        let answer = session.ask(&request, CONNECT_TIMEOUT).map_err(failed)?;
        let silent = || failed(format!("the program has not answered for {CONNECT_TIMEOUT:?}"));
        let Answer { blocks, blank, .. } = answer.ok_or_else(silent)?;
        (self.session, self.late, self.blocks, self.blank) = (Some(session), false, blocks, blank);
        Ok(())
    }

    fn capacity(&self) -> Capacity {
        Capacity { blocks: self.blocks, block_size: u32::try_from(BLOCK).unwrap_or(0) }
    }

    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn is_blank(&self) -> bool {
        self.blank
    }

    fn may_forget(&self) -> bool {
        true
    }

    fn describe(&self) -> &str {
        &self.place
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_types::{ClusterId, Guid, NodeId};

    use super::*;
    use crate::device::Purpose;

    const LONG: Duration = Duration::from_secs(30);
    const OPENS: &str = r#"read l; echo '{"blocks": 9}'; read l;"#;

    fn script(text: &str) -> Result<Device, OpenError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("script");
        std::fs::write(&path, format!("{text}\n")).unwrap();
        let node = NodeId::new(1).unwrap();
        let naming = Naming { cluster: ClusterId(Guid(7)), node, purpose: Purpose::Witness };
        open(&format!("program:/bin/sh {}", path.display()), &naming).unwrap()
    }

    #[test]
    fn whatever_a_program_does_wrong_ends_its_session_with_the_reason() {
        for (answer, word) in [
            ("exit", "has ended"),
            ("echo yes", "not understood"),
            (r#"echo '{"error": "no\u001b bucket"}'"#, "no bucket"),
            (r#"echo '{"data": "AAAA"}'"#, "4096 bytes"),
            ("exec cat /dev/zero", "longer than"),
        ] {
            let mut device =
                script(&format!("{OPENS} {}", answer.replace("echo", "printf '%s\\n'"))).unwrap();
            let outcome = device.execute(&DiskOp::Read { lba: 0, blocks: 1 }, LONG);
            assert!(
                matches!(&outcome, DiskOutcome::Transport(why) if why.contains(word)),
                "{outcome:?}"
            );
            assert!(!device.connected());
        }
        assert!(script("exit").unwrap_err().to_string().contains("the program"));
    }

    #[test]
    fn nothing_is_sent_while_an_answer_is_late() {
        let mut device =
            script(&format!("{OPENS} printf '{{'; sleep 0.2; echo '}}'; read l; echo {{}}"))
                .unwrap();
        assert_eq!(device.execute(&DiskOp::Test, Duration::ZERO), DiskOutcome::Timeout);
        assert_eq!(device.execute(&DiskOp::Test, LONG), DiskOutcome::Timeout);
        assert_eq!(device.late(LONG), Late::Ended);
        assert_eq!(device.execute(&DiskOp::Test, LONG), DiskOutcome::Good(Vec::new()));
    }
}
