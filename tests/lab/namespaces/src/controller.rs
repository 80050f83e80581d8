//! A controller in front of the lab's array, which answers as real arrays do and tgt never does.
//!
//! It relays iSCSI PDUs (RFC 7143, section 11). A command that is to be refused reaches tgt with an
//! unknown operation code, so that the sequence numbers stay right, and its response is rewritten.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use wolfpack_host::lock;

const SCSI_COMMAND: u8 = 0x01;
const TASK_REQUEST: u8 = 0x02;
const SCSI_RESPONSE: u8 = 0x21;
const TASK_RESPONSE: u8 = 0x22;
const INQUIRY: u8 = 0x12;
const ABORT_TASK: u8 = 0x81;

/// What the controller says in place of the array.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    Busy,
    TaskSetFull,
    BecomingReady,
    AluaTransition,
    /// Commands pass, but a LUN reset is confirmed without being done.
    IgnoredReset,
}

/// An answer, and the only node that gets it, if not all do.
type Rule = Option<(Answer, Option<IpAddr>)>;

/// Its threads end with their connections, and with the lab's namespaces.
#[derive(Debug)]
pub struct Controller(Arc<Mutex<Rule>>);

impl Controller {
    /// Returns the controller, and its work, which must run in the array's namespace.
    pub(crate) fn new(
        listener: TcpListener,
        array: SocketAddr,
    ) -> (Self, impl FnOnce() + Send + 'static) {
        let rule = Arc::default();
        let shared = Arc::downgrade(&rule);
        let work = move || {
            for node in listener.incoming().map_while(Result::ok) {
                if let Err(e) = serve(node, array, shared.clone()) {
                    eprintln!("the controller has dropped a connection: {e}");
                }
            }
        };
        (Self(rule), work)
    }

    /// From now on `node` gets this answer from every disk, or all nodes do.
    pub fn says(&self, answer: Answer, node: Option<IpAddr>) {
        *lock(&self.0) = Some((answer, node));
    }

    pub fn recovers(&self) {
        *lock(&self.0) = None;
    }
}

fn serve(node: TcpStream, array: SocketAddr, rule: Weak<Mutex<Rule>>) -> io::Result<()> {
    let (peer, array) = (node.peer_addr()?.ip(), TcpStream::connect(array)?);
    let by_task = Arc::new(Mutex::new(BTreeMap::new()));
    let pending = Arc::clone(&by_task);
    relay(node.try_clone()?, array.try_clone()?, move |pdu| {
        let rule = rule.upgrade().and_then(|rule| *lock(&rule));
        let Some((answer, _)) = rule.filter(|(_, only)| only.is_none_or(|ip| ip == peer)) else {
            return;
        };
        match (pdu[0] & 0x3f, answer == Answer::IgnoredReset) {
            (TASK_REQUEST, true) => pdu[1] = ABORT_TASK,
            (SCSI_COMMAND, false) if pdu[32] != INQUIRY => pdu[32] = 0xff,
            _ => return,
        }
        lock(&pending).insert(pdu[16..20].to_vec(), answer);
    })?;
    relay(array, node, move |pdu| {
        if matches!(pdu[0] & 0x3f, SCSI_RESPONSE | TASK_RESPONSE)
            && let Some(answer) = lock(&by_task).remove(&pdu[16..20])
        {
            rewrite(pdu, answer);
        }
    })
}

fn rewrite(pdu: &mut Vec<u8>, answer: Answer) {
    let not_ready = |ascq| vec![0, 18, 0x70, 0, 2, 0, 0, 0, 0, 10, 0, 0, 0, 0, 4, ascq, 0, 0, 0, 0];
    let (status, sense) = match answer {
        Answer::Busy => (0x08, Vec::new()),
        Answer::TaskSetFull => (0x28, Vec::new()),
        Answer::BecomingReady => (0x02, not_ready(0x01)),
        Answer::AluaTransition => (0x02, not_ready(0x0a)),
        Answer::IgnoredReset => (0, Vec::new()),
    };
    pdu.truncate(48);
    let length = u8::try_from(sense.len()).expect("sense data are short");
    pdu[2..8].copy_from_slice(&[0, status, 0, 0, 0, length]);
    pdu.extend(sense);
}

/// Passes PDUs on in a thread, until either side closes.
fn relay(
    mut from: TcpStream,
    mut to: TcpStream,
    change: impl Fn(&mut Vec<u8>) + Send + 'static,
) -> io::Result<()> {
    to.set_nodelay(true)?;
    let work = move || {
        while let Ok(mut pdu) = read_pdu(&mut from) {
            change(&mut pdu);
            if to.write_all(&pdu).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::Builder::new().name("controller".into()).spawn(work).map(drop)
}

fn read_pdu(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut pdu = vec![0; 48];
    from.read_exact(&mut pdu)?;
    let data = pdu[5..8].iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
    pdu.resize(48 + usize::from(pdu[4]) * 4 + data.next_multiple_of(4), 0);
    from.read_exact(&mut pdu[48..])?;
    Ok(pdu)
}
