//! Identifies a connection's peer and its rights: root may do everything, other users get their
//! rights from the groups of the calling process. The table of verbs defines the right that each
//! request needs.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::{fs, io};

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use wolfpack_admin::access::ACCESS_KEY;
use wolfpack_admin::api::{
    ErrorKind, ErrorReply, REQUEST_BYTES_MAX, Reason, Request, SMALL_BYTES_MAX,
};
use wolfpack_admin::call::Call;
use wolfpack_admin::verbs::Effect;
use wolfpack_host::{Share, Shares};
use wolfpack_types::caller::{Caller, GROUPS, Right};

use crate::effects::refusal;

/// The group of the program that asks for others, with their tokens.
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
    /// It may say for whom it asks. Without their token, they have at most its own right.
    for_others: bool,
}

/// Connections at once, so that no user keeps another out, and none keeps out root.
#[derive(Clone, Debug)]
pub(super) struct Places {
    viewers: Shares,
    operators: Shares,
    front_end: Shares,
}

impl Places {
    pub(super) fn new() -> Self {
        let users = || Shares::new(32, 48);
        Self { viewers: users(), operators: users(), front_end: Shares::new(64, 64) }
    }

    /// None: the peer needs none.
    pub(super) fn take(&self, peer: &Peer) -> Result<Option<Share>, ErrorReply> {
        let Caller { user, right, .. } = &peer.caller;
        let shares = match right {
            Right::Administrator | Right::Superuser => return Ok(None),
            _ if peer.for_others => &self.front_end,
            Right::Operator => &self.operators,
            Right::Viewer => &self.viewers,
        };
        shares.take(user, 1).map(Some).ok_or_else(|| {
            let what =
                format!("user {user}, or all with the right '{right}', have too many connections");
            refusal(ErrorKind::Busy, what, "end some commands that follow events or watch keys")
        })
    }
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
            return Ok(Ok(Self { caller, for_others: true }));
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
        Ok(Self { caller, for_others: mine.contains(&None) })
    }

    /// Bytes of a request. Decoding takes many times its size, so only those who need it may send much.
    pub(super) fn line_limit(&self) -> usize {
        let large = self.for_others || self.caller.right >= Right::Administrator;
        if large { REQUEST_BYTES_MAX } else { SMALL_BYTES_MAX }
    }

    /// A request with the one who asks.
    pub(super) fn name(&self, mut call: Call) -> Result<Call, ErrorReply> {
        let caller = match (call.caller.take(), self.for_others) {
            (None, true) if call.token.is_none() && serves_the_api(&call.request) => {
                Caller { right: Right::Superuser, ..self.caller.clone() }
            }
            (None, _) => self.caller.clone(),
            (Some(other), true) => {
                Caller { right: other.right.min(self.caller.right), ..other.cleaned() }
            }
            (Some(_), false) => {
                let what = format!("user {} may not ask for others", self.caller.user);
                return Err(refusal(ErrorKind::Invalid, what, "leave 'caller' out"));
            }
        };
        call.caller = Some(caller);
        Ok(call)
    }
}

/// What a front end needs to run. None of it changes the database or gives a right.
fn serves_the_api(request: &Request) -> bool {
    match request {
        Request::TreeList { key, .. } | Request::TreeWatch { key, .. } => key == ACCESS_KEY,
        Request::ApiKeys | Request::ApiReport { .. } | Request::ApiRefused { .. } => true,
        _ => false,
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
    refusal(ErrorKind::Invalid, what, &advice).because(Reason::Forbidden)
}

#[cfg(test)]
mod tests {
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
    fn a_front_end_has_no_right_to_give() {
        let (_dir, accounts) = accounts();
        let front = Peer::by_groups(&accounts, 999, &[904]).unwrap();
        front.admit(move_web()).unwrap_err();
        let berta = Caller { way: "api\u{1b}".into(), ..Caller::local("berta", Right::Superuser) };
        let of_berta = |call: Call| Call { caller: Some(berta.clone()), ..call };
        let named = front.admit(of_berta(Request::ClusterStatus.into())).unwrap().caller.unwrap();
        assert_eq!((&*named.user, named.right, &*named.way), ("berta", Right::Viewer, "api "));
        front.admit(of_berta(move_web())).unwrap_err();
        let list = |key: &str| Request::TreeList { key: key.into(), recursive: true, after: None };
        for own in [Request::ApiKeys, list(ACCESS_KEY)] {
            front.admit(own.clone().into()).unwrap();
            front.admit(of_berta(own.into())).unwrap_err();
        }
        let (user, right) = ("berta".to_owned(), Right::Viewer);
        for other in [list(""), Request::AccessSession { user, right }] {
            front.admit(other.into()).unwrap_err();
        }
        let operator = Peer::by_groups(&accounts, 1001, &[902]).unwrap();
        assert!(operator.admit(of_berta(move_web())).unwrap_err().what.contains("for others"));
        operator.admit(Request::ApiKeys.into()).unwrap_err();
    }

    #[test]
    fn viewers_keep_neither_each_other_nor_operators_and_the_api_out() {
        let (_dir, accounts) = accounts();
        let places = Places::new();
        let flood = |uid, group| -> Vec<_> {
            let peer = Peer::by_groups(&accounts, uid, &[group]).unwrap();
            (0..1000).map_while(|_| places.take(&peer).ok()).collect()
        };
        let all = [(1, 901), (2, 901), (3, 902), (4, 902), (5, 904)].map(|(uid, g)| flood(uid, g));
        assert_eq!(all.each_ref().map(Vec::len), [32, 16, 32, 16, 64]);
        assert!(all.iter().map(Vec::len).sum::<usize>() < super::super::CONNECTIONS_MAX);
        let viewer = Peer::by_groups(&accounts, 1, &[901]).unwrap();
        assert_eq!(viewer.line_limit(), SMALL_BYTES_MAX);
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
