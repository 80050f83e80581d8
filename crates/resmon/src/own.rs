//! Sends requests to the cluster service on behalf of one resource, within its [`Scope`]. The calls
//! wait for the service, so they are made on threads that may block.

use std::path::Path;
use std::sync::Mutex;

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request, ResourceStatus};
use wolfpack_admin::scope::{OWN_BYTES_MAX, Scope, growth};
use wolfpack_client::{ClientError, Service};
use wolfpack_host::lock;
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::tree::{Transaction, TreeEntry, TreeKey, TreeOp, TreeValue};

/// The resources of a monitor take turns: the service has few connections, and room is counted before it is used.
static TURN: Mutex<()> = Mutex::new(());

/// The cluster as one resource has it.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) scope: Scope,
    pub(crate) service: Service,
}

pub(crate) fn refusal(kind: ErrorKind, what: impl Into<String>) -> ErrorReply {
    ErrorReply::new(kind, what, "")
}

impl Own {
    pub(crate) fn new(spec: &ResourceSpec, run_dir: &Path) -> Self {
        Self { scope: Scope::new(&spec.name, &spec.group), service: Service::of_node(run_dir) }
    }

    /// A request that has one reply.
    ///
    /// # Errors
    /// It is not this resource's to ask, its key is full, or the service refuses or does not answer.
    pub(crate) fn ask(&self, request: Request) -> Result<Reply, ErrorReply> {
        let request = self.scope.narrow(request)?;
        let _turn = lock(&TURN);
        if let Request::TreeApply { transaction } = &request
            && let more @ 1.. = growth(transaction)
            && self.used()?.saturating_add(more) > OWN_BYTES_MAX
        {
            let what = format!(
                "key '{}' would have more than {OWN_BYTES_MAX} bytes: delete something first",
                self.scope.key
            );
            return Err(refusal(ErrorKind::Invalid, what));
        }
        self.request(&request)
    }

    /// A text in its key.
    ///
    /// # Errors
    /// As [`Self::ask`], or the value is no text.
    pub(crate) fn value(&self, name: &str) -> Result<Option<String>, ErrorReply> {
        match self.ask(Request::TreeGet { key: self.scope.key.clone(), name: Some(name.into()) }) {
            Ok(Reply::TreeValue(TreeEntry { value: TreeValue::Sz(text), .. })) => Ok(Some(text)),
            Ok(_) => Err(refusal(ErrorKind::Invalid, format!("value '{name}' is not a text"))),
            Err(e) if e.kind == ErrorKind::Unknown => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// # Errors
    /// As [`Self::ask`].
    pub(crate) fn set_value(&self, name: String, text: Option<String>) -> Result<(), ErrorReply> {
        let key = self.scope.key.clone();
        let deletes = text.is_none();
        let op = match text {
            Some(text) => TreeOp::SetValue { key, name, value: TreeValue::Sz(text) },
            None => TreeOp::DeleteValue { key, name },
        };
        let transaction = Transaction { preconditions: Vec::new(), ops: vec![op] };
        match self.ask(Request::TreeApply { transaction }) {
            Err(e) if !(deletes && e.kind == ErrorKind::Unknown) => Err(e),
            _ => Ok(()),
        }
    }

    /// One of those on which a resource depends. For plug-ins, which are root: it is outside the scope.
    ///
    /// # Errors
    /// The service does not answer.
    pub(crate) fn dependency(
        &self,
        of: &str,
        index: usize,
    ) -> Result<Option<ResourceStatus>, ErrorReply> {
        let _turn = lock(&TURN);
        let status = |name: &str| {
            let reply = self.request(&Request::ResourceStatus { resource: Some(name.into()) });
            reply.map(|reply| match reply {
                Reply::Resources { mut resources } => resources.pop(),
                _ => None,
            })
        };
        let sets = status(of)?.map(|own| own.depends_on).unwrap_or_default();
        sets.iter().flat_map(|set| set.split('|')).nth(index).map_or(Ok(None), status)
    }

    /// A request of a built-in type, which is not held to the scope.
    ///
    /// # Errors
    /// The service refuses or does not answer.
    pub(crate) fn ask_freely(&self, request: &Request) -> Result<Reply, ErrorReply> {
        let _turn = lock(&TURN);
        self.request(request)
    }

    fn used(&self) -> Result<usize, ErrorReply> {
        let key = self.scope.key.clone();
        let top = match self.request(&Request::TreeGet { key: key.clone(), name: None }) {
            Ok(Reply::TreeKey(top)) => top,
            Err(e) if e.kind != ErrorKind::Unknown => return Err(e),
            _ => return Ok(0),
        };
        Ok(match self.request(&Request::TreeList { key, recursive: true, after: None })? {
            Reply::TreeKeys { keys, more: false } => {
                keys.iter().chain([&top]).map(TreeKey::json_bytes).sum()
            }
            _ => usize::MAX,
        })
    }

    fn request(&self, request: &Request) -> Result<Reply, ErrorReply> {
        self.service.ask(request).map_err(|e| match e {
            ClientError::Refused(refusal) => refusal,
            other => refusal(ErrorKind::Busy, other.to_string()),
        })
    }
}
