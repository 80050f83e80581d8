//! Remote use of the command line: the handshake between `wolfpack` and the program that connects
//! it to a Cluster API (`wolfpack-api connect`), one JSON line in each direction. Requests and
//! replies then follow as on a node's socket.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wolfpack_types::caller::Right;
use wolfpack_types::secrets::Secret;

use crate::api::ErrorReply;

/// Where to, and as whom.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Opening {
    /// Such as `https://a.example.com:3344`.
    pub url: String,
    /// SHA-256 of the certificate that the cluster is known by, in hexadecimal digits. None: only tell it.
    pub fingerprint: Option<String>,
    /// Another certificate is accepted too if these authorities vouch for it.
    #[serde(default)]
    pub authorities: Option<Authorities>,
    pub credentials: Credentials,
    pub first: First,
}

/// Who may vouch for an administrator's own certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Authorities {
    /// Those that this machine trusts.
    System,
    /// Those in this PEM file.
    File(std::path::PathBuf),
}

/// What is to be done before requests come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum First {
    /// Nothing: the token is shown with each request.
    Nothing,
    /// Log in, and tell who it is.
    LogIn,
    /// End the session, if the token is one of a session.
    LogOut,
}

/// What somebody shows to log in: a token, or name and password of a user of the node that is asked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema, Default)]
#[serde(deny_unknown_fields, default)]
pub struct Credentials {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// Who is logged in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LoggedIn {
    pub user: String,
    pub right: Right,
    /// When the login ends, in milliseconds since 1970.
    pub ends_ms: u64,
    /// Only in the answer to who logs in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// Likewise: what a browser keeps in place of `token`, with which it ends at the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Secret>,
}

/// What has come of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Opened {
    /// The connection is there. `vouched`: the authorities vouch for the certificate.
    Open { fingerprint: String, vouched: bool, login: Option<LoggedIn> },
    /// Nobody answers there, or not the cluster that is meant.
    Unreachable { what: String, advice: String },
    /// The cluster does not let this user in.
    Refused(ErrorReply),
}
