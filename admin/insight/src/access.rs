//! Reads the Cluster API's settings and tokens from the cluster database.

use wolfpack_client::ClientError;
use wolfpack_types::access::{ACCESS_KEY, Access};
use wolfpack_types::api::{ErrorKind, Reply, Request};
use wolfpack_types::tree::TreeKey;

use crate::Service;

/// Reads them; what was never set is as it is by default.
///
/// # Errors
/// As [`Service::ask`].
pub fn read(service: &Service) -> Result<Access, ClientError> {
    let mut all: Vec<TreeKey> = Vec::new();
    loop {
        let after = all.last().map(|key| key.key.clone());
        let request = Request::TreeList { key: ACCESS_KEY.to_owned(), recursive: true, after };
        match service.ask(&request) {
            Ok(Reply::TreeKeys { keys, more }) => {
                all.extend(keys);
                if !more {
                    return Ok(Access::read(&all));
                }
            }
            Ok(other) => return Err(ClientError::Unexpected { got: format!("{other:?}") }),
            // Nobody has ever set anything.
            Err(ClientError::Refused(refusal)) if refusal.kind == ErrorKind::Unknown => {
                return Ok(Access::default());
            }
            Err(e) => return Err(e),
        }
    }
}
