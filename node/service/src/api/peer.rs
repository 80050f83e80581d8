//! Identifies a connection's peer and its rights: root may do everything, other users get their
//! rights from the groups of the calling process. The table of verbs defines the right that each
//! request needs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use wolfpack_types::api::{ErrorKind, ErrorReply};
use wolfpack_types::call::Call;
use wolfpack_types::caller::{Caller, GROUPS, Right};
use wolfpack_types::verbs::Effect;

use crate::effects::refusal;

/// The group of the program that asks for others, after it has found out who they are.
const FRONT_END: &str = "wolfpack-api";

/// Where the machine keeps users and groups. They are read without its name service: that may ask a server, and this
/// is for days on which servers are gone.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    pub(crate) users: PathBuf,
    pub(crate) groups: PathBuf,
}

impl Accounts {
    pub(crate) fn of_machine() -> Self {
        Self { users: "/etc/passwd".into(), groups: "/etc/group".into() }
    }

    /// The numbers of the groups that there are, with what they stand for; none: the front end.
    fn known(&self) -> Vec<(u32, Option<Right>)> {
        let text = fs::read_to_string(&self.groups).unwrap_or_default();
        let group = |line: &str| {
            let (name, rest) = line.split_once(':')?;
            let id = rest.split(':').nth(1)?.parse().ok()?;
            if name == FRONT_END {
                return Some((id, None));
            }
            let (_, right) = GROUPS.iter().find(|(known, _)| *known == name)?;
            Some((id, Some(*right)))
        };
        text.lines().filter_map(group).collect()
    }

    /// The groups that may connect.
    pub(super) fn groups(&self) -> BTreeSet<u32> {
        self.known().into_iter().map(|(id, _)| id).collect()
    }

    fn user(&self, uid: u32) -> String {
        let text = fs::read_to_string(&self.users).unwrap_or_default();
        let mut lines = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let known = lines.find(|f| f.get(2).is_some_and(|id| id.parse() == Ok(uid)));
        known
            .and_then(|f| f.first().map(|&name| name.to_owned()))
            .unwrap_or_else(|| uid.to_string())
    }
}

/// The process at the other end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Peer {
    pub(super) caller: Caller,
    /// It may say for whom it asks, and this is the most that they may do. None: it asks for itself.
    for_others: Option<Right>,
}

impl Peer {
    /// Whose connection it is; inner error: somebody who may do nothing.
    pub(super) fn of(
        stream: &UnixStream,
        accounts: &Accounts,
    ) -> io::Result<Result<Self, ErrorReply>> {
        let who = getsockopt(stream, PeerCredentials)?;
        let own = nix::unistd::geteuid().as_raw();
        if who.uid() == 0 || who.uid() == own {
            let caller = Caller::local(accounts.user(who.uid()), Right::Superuser);
            return Ok(Ok(Self { caller, for_others: Some(Right::Superuser) }));
        }
        let mut groups = wolfpack_resource::peer_groups(stream.as_fd())?;
        groups.push(who.gid());
        Ok(Self::by_groups(accounts, who.uid(), &groups))
    }

    fn by_groups(accounts: &Accounts, uid: u32, groups: &[u32]) -> Result<Self, ErrorReply> {
        let mine = accounts.known().into_iter().filter(|(id, _)| groups.contains(id));
        let mine: Vec<Option<Right>> = mine.map(|(_, right)| right).collect();
        if mine.is_empty() {
            let what = format!("user {} may not administer the cluster", accounts.user(uid));
            let advice = "run the command as root, or have root add the user to a group: wolfpack-viewer, \
                          wolfpack-operator or wolfpack-admin";
            return Err(refusal(ErrorKind::Invalid, what, advice));
        }
        // By itself a front end may look.
        let right = mine.iter().flatten().copied().max().unwrap_or(Right::Viewer);
        let caller = Caller::local(accounts.user(uid), right);
        // What needs a shell on a node is not to be had from the network, whatever becomes of the front end.
        let for_others = mine.contains(&None).then_some(right.max(Right::Administrator));
        Ok(Self { caller, for_others })
    }

    /// A request with the one who asks.
    pub(super) fn name(&self, mut call: Call) -> Result<Call, ErrorReply> {
        let caller = match (call.caller.take(), self.for_others) {
            (None, _) => self.caller.clone(),
            (Some(other), Some(most)) => Caller { right: other.right.min(most), ..other.cleaned() },
            (Some(_), None) => {
                let what = format!("user {} may not ask for others", self.caller.user);
                return Err(refusal(ErrorKind::Invalid, what, "leave 'caller' out"));
            }
        };
        call.caller = Some(caller);
        Ok(call)
    }
}

/// The right that who asks would need, and does not have.
pub(super) fn missing_right(call: &Call) -> Option<Right> {
    let needed = call.request.verb().right;
    call.caller.as_ref().is_some_and(|caller| caller.right < needed).then_some(needed)
}

/// Whether a request may be served.
///
/// # Errors
/// Who asks lacks the right, or it cannot be tried without effect.
pub(super) fn admit(call: &Call) -> Result<(), ErrorReply> {
    if let (Some(caller), Some(needed)) = (&call.caller, missing_right(call)) {
        return Err(lacking(caller, needed, call));
    }
    if call.is_trial() && call.request.verb().effect == Effect::Act {
        let what = format!("'{}' cannot be tried without effect", call.request.in_words());
        return Err(refusal(ErrorKind::Invalid, what, "nothing was done"));
    }
    Ok(())
}

fn lacking(caller: &Caller, needed: Right, call: &Call) -> ErrorReply {
    let Caller { user, right, .. } = caller;
    let what = format!(
        "user {user} has the right '{right}'; '{}' needs '{needed}'",
        call.request.in_words()
    );
    let group = GROUPS.iter().find(|(_, right)| *right >= needed).map_or("", |(group, _)| *group);
    let advice = format!("members of group {group} have it, and root");
    refusal(ErrorKind::Invalid, what, &advice)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::api::Request;

    use super::*;

    fn accounts() -> (tempfile::TempDir, Accounts) {
        let dir = tempfile::tempdir().unwrap();
        let accounts =
            Accounts { users: dir.path().join("passwd"), groups: dir.path().join("group") };
        fs::write(&accounts.users, "root:x:0:0::/:/bin/sh\nanna:x:1001:1001::/:/bin/sh\nbroken\n")
            .unwrap();
        let groups = "root:x:0:\nwolfpack-viewer:x:901:\nwolfpack-operator:x:902:anna\n\
                      wolfpack-admin:x:903:\nwolfpack-api:x:904:\nwolfpack-operators:x:905:\n:::\n";
        fs::write(&accounts.groups, groups).unwrap();
        (dir, accounts)
    }

    impl Peer {
        fn admit(&self, call: Call) -> Result<Call, ErrorReply> {
            let call = self.name(call)?;
            admit(&call).map(|()| call)
        }
    }

    fn move_web() -> Call {
        Request::GroupMove { group: "web".into(), to: None, force: false }.into()
    }

    #[test]
    fn rights_come_from_groups_and_a_refusal_names_both() {
        let (_dir, accounts) = accounts();
        let peer = |groups: &[u32]| Peer::by_groups(&accounts, 1001, groups);
        let stranger = peer(&[1001, 905]).unwrap_err();
        assert!(stranger.what.contains("user anna") && stranger.advice.contains("wolfpack-viewer"));
        let viewer = peer(&[1001, 901]).unwrap();
        viewer.admit(Request::ClusterStatus.into()).unwrap();
        let refused = viewer.admit(move_web()).unwrap_err();
        assert!(
            refused.what.contains("'viewer'") && refused.what.contains("'operator'"),
            "{refused}"
        );
        assert!(refused.advice.contains("wolfpack-operator"), "{refused}");
        let operator = peer(&[902, 901]).unwrap();
        assert_eq!(operator.admit(move_web()).unwrap().caller.unwrap().user, "anna");
        operator.admit(Request::KeyReload.into()).unwrap_err();
        peer(&[903]).unwrap().admit(Request::KeyReload.into()).unwrap();
        assert_eq!(accounts.groups(), BTreeSet::from([901, 902, 903, 904]));
    }

    #[test]
    fn a_front_end_gets_the_right_of_whom_it_asks_for() {
        let (_dir, accounts) = accounts();
        let front = Peer::by_groups(&accounts, 999, &[904]).unwrap();
        front.admit(move_web()).unwrap_err();
        let berta = Caller { way: "api\u{1b}".into(), ..Caller::local("berta", Right::Operator) };
        let call = Call { caller: Some(berta), ..move_web() };
        let admitted = front.admit(call.clone()).unwrap().caller.unwrap();
        assert_eq!((admitted.user.as_str(), admitted.way.as_str()), ("berta", "api "));
        let shut = Call { request: Request::ClusterShutdown, ..call.clone() };
        front.admit(shut).unwrap_err();
        let root = Caller { way: "api".into(), ..Caller::local("root", Right::Superuser) };
        let keys = Call { caller: Some(root), ..Request::KeyReload.into() };
        assert!(front.admit(keys).unwrap_err().what.contains("administrator"));
        let operator = Peer::by_groups(&accounts, 1001, &[902]).unwrap();
        assert!(operator.admit(call).unwrap_err().what.contains("for others"));
    }

    #[test]
    fn what_cannot_be_tried_is_refused() {
        let (_dir, accounts) = accounts();
        let admin = Peer::by_groups(&accounts, 1001, &[903]).unwrap();
        admin.admit(move_web().on_trial()).unwrap();
        let e = admin.admit(Call::from(Request::KeyReload).on_trial()).unwrap_err();
        assert!(e.what.contains("cannot be tried"), "{e}");
    }

    #[test]
    fn the_groups_of_a_real_connection_are_read() {
        let (here, _there) = UnixStream::pair().unwrap();
        wolfpack_resource::peer_groups(here.as_fd()).unwrap();
        let own = Peer::of(&here, &accounts().1).unwrap().unwrap();
        assert_eq!(own.caller.right, Right::Superuser);
    }
}
