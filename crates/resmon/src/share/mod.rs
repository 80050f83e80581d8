//! Publishes and withdraws what an online resource adds to this machine's servers: exports of the
//! kernel's NFS server, Samba shares, and lines in hosts files. The callers are in `kinds`.

pub(crate) mod dns;
pub(crate) mod hosts;
pub(crate) mod nfs;
pub(crate) mod smb;

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::action::{Action, PATH};
use wolfpack_types::{Guid, ResourceId};

/// How long taking back may take, whoever asks.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Something published, as the arguments that name it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Published {
    Nfs { path: String, fsid: String },
    Smb { share: String, path: String },
    Hosts { file: String, resource: ResourceId },
}

impl Published {
    /// What takes it back without the monitor that published it: this very program.
    pub(crate) fn end(&self) -> Action {
        let words = match self {
            Self::Nfs { path, fsid } => ["nfs".into(), path.clone(), fsid.clone()],
            Self::Smb { share, path } => ["smb".into(), share.clone(), path.clone()],
            Self::Hosts { file, resource } => ["hosts".into(), file.clone(), resource.to_string()],
        };
        Action {
            program: "/proc/self/exe".into(),
            arguments: [String::from("--take-back")].into_iter().chain(words).collect(),
            environment: BTreeMap::from([("PATH".into(), PATH.into())]),
            timeout: TIMEOUT + Duration::from_secs(5),
            inside: false,
            process: wolfpack_kinds::properties::ProcessProperties::default(),
        }
    }

    fn parse(words: &[String]) -> Option<Self> {
        let [kind, first, second] = words else { return None };
        let first = first.clone();
        let second = second.clone();
        Some(match kind.as_str() {
            "nfs" => Self::Nfs { path: first, fsid: second },
            "smb" => Self::Smb { share: first, path: second },
            "hosts" => Self::Hosts { file: first, resource: ResourceId(Guid::parse(&second)?) },
            _ => return None,
        })
    }

    /// Takes it back; what is not there is as wanted.
    pub(crate) fn take_back(&self, go_on: &dyn Fn() -> Result<(), Fault>) -> Result<(), Fault> {
        match self {
            Self::Nfs { path, fsid } => nfs::unexport(path, fsid, go_on),
            Self::Smb { share, path } => smb::withdraw(share, path, go_on),
            Self::Hosts { file, resource } => hosts::set(file.as_ref(), *resource, &[]),
        }
    }
}

/// `go_on` that refuses once a time is over.
pub(crate) fn within(time: Duration) -> impl Fn() -> Result<(), Fault> {
    let until = boottime() + time;
    move || {
        if boottime() < until {
            Ok(())
        } else {
            Err(Fault(format!("it took more than {} s", time.as_secs())))
        }
    }
}

/// Takes back what a monitor has published, as the words of [`Published::end`] say.
///
/// # Errors
/// The words are not such, or it is still there.
pub fn take_back(words: &[String]) -> Result<(), Fault> {
    let published = Published::parse(words)
        .ok_or_else(|| Fault(format!("'{}' is not a share or name to remove", words.join(" "))))?;
    published.take_back(&within(TIMEOUT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_published_can_be_named_and_found_again() {
        for published in [
            Published::Nfs { path: "/srv".into(), fsid: "7".into() },
            Published::Smb { share: "my files".into(), path: "/srv".into() },
            Published::Hosts { file: "/etc/hosts".into(), resource: ResourceId(Guid(5)) },
        ] {
            let end = published.end();
            assert_eq!(end.arguments[0], "--take-back");
            assert_eq!(Published::parse(&end.arguments[1..]), Some(published));
        }
        assert!(take_back(&["nfs".into()]).unwrap_err().0.contains("is not a share"));
    }
}
