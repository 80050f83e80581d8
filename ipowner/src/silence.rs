//! A packet filter that drops all traffic of the sockets of some control groups (P13, H1).
//!
//! The kernel keeps the connections of a frozen process alive: it answers keepalives, so that locks
//! on other systems would block the next owner, and it delivers what was queued. The filter exists
//! only during a hold, so it costs nothing otherwise. It is written over netlink, because a hold
//! cannot wait for `nft` to start.

use crate::IpError;
use crate::channel::{Channel, Ends};
use crate::frame::Writer;
use crate::nft::{
    BATCH_BEGIN, BATCH_END, F_ACK, F_CREATE, F_REQUEST, Family, SUBSYSTEM, batch_header,
};

const BLOCKING: &str = "blocking the packets of frozen processes (it needs CONFIG_NFT_SOCKET)";
/// Outlives the guard, but a reload of the firewall deletes it.
const TABLE: &[u8] = b"wolfpack_hold\0";
/// Has the same rules. Only its socket can delete it, and it ends with that socket.
const OWNED_TABLE: &[u8] = b"wolfpack_held\0";
/// The chains, with the numbers of their hooks.
const CHAINS: [(&[u8], u32); 2] = [(b"input\0", 1), (b"output\0", 3)];
/// Rules of one transaction: the kernel's acknowledgements must fit the socket's buffer.
const RULES_AT_ONCE: usize = 32;

// Messages and attributes of `linux/netfilter/nf_tables.h`.
const NEW_TABLE: u16 = SUBSYSTEM << 8;
const DEL_TABLE: u16 = SUBSYSTEM << 8 | 2;
const NEW_CHAIN: u16 = SUBSYSTEM << 8 | 3;
const NEW_RULE: u16 = SUBSYSTEM << 8 | 6;
const IN_TABLE: u16 = 1;
const TABLE_FLAGS: u16 = 2;
const OWNED: u32 = 2;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const LIST_ELEMENT: u16 = 1;
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const SOCKET_KEY: u16 = 1;
const SOCKET_REGISTER: u16 = 2;
const SOCKET_LEVEL: u16 = 3;
const KEY_CGROUP: u32 = 3;
const META_REGISTER: u16 = 1;
const META_KEY: u16 = 2;
const KEY_PROTOCOL: u32 = 16;
const PAYLOAD_REGISTER: u16 = 1;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_LENGTH: u16 = 4;
const TRANSPORT_HEADER: u32 = 2;
const COMPARE_REGISTER: u16 = 1;
const COMPARE_OPERATOR: u16 = 2;
const COMPARE_DATA: u16 = 3;
const EQUAL: u32 = 0;
const IMMEDIATE_REGISTER: u16 = 1;
const IMMEDIATE_DATA: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const DROP: u32 = 0;
const ACCEPT: u32 = 1;
const VERDICT_REGISTER: u32 = 0;
const FIRST_REGISTER: u32 = 1;

/// A control group of version 2, as the packet filter names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CgroupId {
    /// Its depth below the root.
    pub level: u32,
    /// The inode number of its directory.
    pub inode: u64,
}

/// One message of a transaction.
#[derive(Clone, Copy)]
enum Step {
    AddTable,
    DeleteTable,
    AddChain(&'static [u8], u32),
    AddRule(&'static [u8], CgroupId),
    PassResets,
}

/// The filter of one network namespace.
#[derive(Debug)]
pub struct Silence {
    channel: Channel,
}

impl Silence {
    /// Opens the socket.
    ///
    /// # Errors
    /// The kernel has no nftables.
    pub fn new() -> Result<Self, IpError> {
        let channel = Channel::open(libc::NETLINK_NETFILTER, "nftables netlink")?;
        Ok(Self { channel })
    }

    /// Drops the packets of these control groups and of all below them.
    ///
    /// # Errors
    /// No permission, or a kernel without `CONFIG_NFT_SOCKET`.
    pub fn begin(&mut self, cgroups: &[CgroupId]) -> Result<(), IpError> {
        self.write(TABLE, cgroups)
    }

    /// Makes the filter outlast `nft flush ruleset`, for as long as this value exists.
    ///
    /// # Errors
    /// As [`Self::begin`].
    pub fn secure(&mut self, cgroups: &[CgroupId]) -> Result<(), IpError> {
        self.write(OWNED_TABLE, cgroups)
    }

    fn write(&mut self, table: &[u8], cgroups: &[CgroupId]) -> Result<(), IpError> {
        let chains = CHAINS.map(|(name, hook)| Step::AddChain(name, hook));
        let rules = cgroups.iter().flat_map(|&id| CHAINS.map(|(name, _)| Step::AddRule(name, id)));
        let mut steps: Vec<Step> =
            [Step::AddTable].into_iter().chain(chains).chain(rules).collect();
        // A new rule goes before the others.
        steps.push(Step::PassResets);
        steps.chunks(RULES_AT_ONCE).try_for_each(|steps| self.commit(BLOCKING, table, steps))
    }

    /// Makes the kernel load its modules for the filter, which would take too long when a hold
    /// begins. Afterwards there is no filter.
    ///
    /// # Errors
    /// As [`Self::begin`].
    pub fn rehearse(&mut self) -> Result<(), IpError> {
        let (name, hook) = CHAINS[0];
        let nobody = CgroupId { level: 1, inode: 0 };
        let chain = Step::AddChain(name, hook);
        let rule = Step::AddRule(name, nobody);
        self.commit(BLOCKING, TABLE, &[Step::AddTable, chain, rule, Step::DeleteTable])
    }

    /// Whether the filter is still there: a reload of the firewall may delete it.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn is_in_force(&mut self) -> Result<bool, IpError> {
        // Adding a chain that exists changes nothing, and fails without its table.
        let steps = CHAINS.map(|(name, hook)| Step::AddChain(name, hook));
        let answer =
            self.channel.ask(Ends::Acks(2), |seq| transaction(seq, TABLE, &steps), |_| ())?;
        Ok(answer.is_ok())
    }

    /// Lets all packets pass again. Idempotent.
    ///
    /// # Errors
    /// No permission.
    pub fn end(&mut self) -> Result<(), IpError> {
        let what = "unblocking the packets of frozen processes";
        let steps = [Step::AddTable, Step::DeleteTable];
        [TABLE, OWNED_TABLE].into_iter().try_for_each(|table| self.commit(what, table, &steps))
    }

    fn commit(&mut self, what: &'static str, table: &[u8], steps: &[Step]) -> Result<(), IpError> {
        let acks = u32::try_from(steps.len()).expect("a handful of steps");
        let answer =
            self.channel.ask(Ends::Acks(acks), |seq| transaction(seq, table, steps), |_| ())?;
        answer.map_err(|e| IpError::kernel(what, e))
    }
}

fn transaction(seq: u32, table: &[u8], steps: &[Step]) -> Vec<u8> {
    let mut w = Writer::default();
    w.message(BATCH_BEGIN, F_REQUEST, seq, batch_header);
    let mut at = seq;
    for &step in steps {
        at = at.wrapping_add(1);
        let (kind, create) = match step {
            Step::AddTable => (NEW_TABLE, F_CREATE),
            Step::DeleteTable => (DEL_TABLE, 0),
            Step::AddChain(..) => (NEW_CHAIN, F_CREATE),
            Step::AddRule(..) | Step::PassResets => (NEW_RULE, F_CREATE),
        };
        w.message(kind, F_REQUEST | F_ACK | create, at, |w| body(w, table, step));
    }
    w.message(BATCH_END, F_REQUEST, at.wrapping_add(1), batch_header);
    w.into_bytes()
}

fn body(w: &mut Writer, table: &[u8], step: Step) {
    w.raw(&[Family::Inet as u8, 0, 0, 0]);
    w.attribute(IN_TABLE, table);
    match step {
        Step::AddTable if table == OWNED_TABLE => number(w, TABLE_FLAGS, OWNED),
        Step::AddTable | Step::DeleteTable => {}
        Step::PassResets => {
            w.attribute(RULE_CHAIN, CHAINS[1].0);
            w.nested(RULE_EXPRESSIONS, pass_resets);
        }
        Step::AddChain(name, hook) => {
            w.attribute(CHAIN_NAME, name);
            w.attribute(CHAIN_TYPE, b"filter\0");
            w.nested(CHAIN_HOOK, |w| {
                number(w, HOOK_NUMBER, hook);
                number(w, HOOK_PRIORITY, 0);
            });
        }
        Step::AddRule(chain, cgroup) => {
            w.attribute(RULE_CHAIN, chain);
            w.nested(RULE_EXPRESSIONS, |w| rule(w, cgroup));
        }
    }
}

/// `socket cgroupv2 level LEVEL CGROUP drop`.
fn rule(w: &mut Writer, cgroup: CgroupId) {
    expression(w, b"socket\0", |w| {
        number(w, SOCKET_KEY, KEY_CGROUP);
        number(w, SOCKET_REGISTER, FIRST_REGISTER);
        number(w, SOCKET_LEVEL, cgroup.level);
    });
    equals(w, &cgroup.inode.to_ne_bytes());
    verdict(w, DROP);
}

/// `tcp flags == rst | ack accept`. An aborted socket sends one reset, without which its server would
/// keep the session and its locks.
fn pass_resets(w: &mut Writer) {
    const TCP: u8 = 6;
    const FLAGS_AT: u32 = 13;
    const RST_ACK: u8 = 0x14;
    expression(w, b"meta\0", |w| {
        number(w, META_REGISTER, FIRST_REGISTER);
        number(w, META_KEY, KEY_PROTOCOL);
    });
    equals(w, &[TCP]);
    expression(w, b"payload\0", |w| {
        number(w, PAYLOAD_REGISTER, FIRST_REGISTER);
        number(w, PAYLOAD_BASE, TRANSPORT_HEADER);
        number(w, PAYLOAD_OFFSET, FLAGS_AT);
        number(w, PAYLOAD_LENGTH, 1);
    });
    equals(w, &[RST_ACK]);
    verdict(w, ACCEPT);
}

fn equals(w: &mut Writer, value: &[u8]) {
    expression(w, b"cmp\0", |w| {
        number(w, COMPARE_REGISTER, FIRST_REGISTER);
        number(w, COMPARE_OPERATOR, EQUAL);
        w.nested(COMPARE_DATA, |w| w.attribute(DATA_VALUE, value));
    });
}

fn verdict(w: &mut Writer, code: u32) {
    expression(w, b"immediate\0", |w| {
        number(w, IMMEDIATE_REGISTER, VERDICT_REGISTER);
        w.nested(IMMEDIATE_DATA, |w| w.nested(DATA_VERDICT, |w| number(w, VERDICT_CODE, code)));
    });
}

fn expression(w: &mut Writer, name: &[u8], data: impl FnOnce(&mut Writer)) {
    w.nested(LIST_ELEMENT, |w| {
        w.attribute(EXPRESSION_NAME, name);
        w.nested(EXPRESSION_DATA, data);
    });
}

fn number(w: &mut Writer, kind: u16, value: u32) {
    w.attribute(kind, &value.to_be_bytes());
}
