//! The member's side of a join: issues tokens and admits machines that present one.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NodeState, Reply, Request, ServiceState};
use wolfpack_host::{Stranger, Strangers};
use wolfpack_netdrv::join::{Caller, End, Fresh, TokenSecret, token_name};
use wolfpack_netdrv::{ClusterKey, NodeKey};
use wolfpack_types::config::{Config, NodeConfig, joined_path, valid_name};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::objects::Contact;
use wolfpack_types::security::PublicKey;
use wolfpack_types::{NodeId, Seq, VersionRange};
use zeroize::Zeroizing;

use super::TokenOptions;
use super::config::{Host, make};
use super::ledger::{ANOTHER, Ledger, Look, open_in_words};
use super::token::Token;
use super::wire::{Answer, Application, MAGIC, TIMEOUT, Timed, TokenVerdict, hear, say, take};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::setup::{Places, as_root, machine, units};

/// For all that a machine says, however slowly: it may have no token.
const HEARD: Duration = Duration::from_secs(10);
/// Whether a token is still good is looked at so often.
const LOOK: Duration = Duration::from_millis(500);

fn refuse(what: impl Into<String>, advice: impl Into<String>) -> Failure {
    Failure::new(Exit::Invalid, what, advice)
}

/// This node as its files have it.
struct Own {
    text: String,
    config: Config,
}

impl Own {
    fn read(places: &Places) -> Result<Self, Failure> {
        let path = &places.config;
        let failed = |e: io::Error| refuse(format!("cannot read {}: {e}", path.display()), "");
        let text = wolfpack_host::read_config(path).map_err(failed)?;
        // None joined yet.
        let joined = fs::read_to_string(joined_path(path)).unwrap_or_default();
        let config = Config::parse_with(&text, &joined);
        let config = config.map_err(|e| refuse(format!("{}: {e}", path.display()), ""))?;
        Ok(Self { text, config })
    }

    /// Where the node can be reached.
    fn addresses(&self) -> Vec<std::net::IpAddr> {
        let own = self.config.nodes.get(&self.config.me);
        own.map(|own| own.addresses.values().copied().collect()).unwrap_or_default()
    }
}

fn status(session: &Session) -> Result<Box<ClusterStatus>, Failure> {
    match session.ask(&Request::ClusterStatus)? {
        Reply::Cluster(status) => Ok(status),
        _ => Err(Failure::new(Exit::Internal, "the service returned no status", "")),
    }
}

/// `wolfpack node token`.
pub(crate) fn token(
    session: &Session,
    output: &mut Output,
    options: &TokenOptions,
) -> Result<(), Failure> {
    as_root("add machines to the cluster")?;
    if let Some(only) = &options.revoke {
        return revoke(output, only.as_deref());
    }
    let status = status(session)?;
    if status.state != ServiceState::Member {
        let advice = "run the command on a member, or create the cluster first";
        return Err(refuse("this node is not a member of a cluster at present", advice));
    }
    if status.quorum.kind == Some(QuorumType::Local) {
        session.ask(&crate::commands::quorum::by_majority(None))?;
        output.progress(
            "There is no witness, so of two nodes one will take over only after a command. To \
             change that, add a witness or a third node, or see 'wolfpack quorum set --help'.",
        );
    }
    let places = Places::default();
    let own = Own::read(&places)?;
    let mut secret: TokenSecret = Zeroizing::new([0; 16]);
    random(secret.as_mut_slice())?;
    let ledger = Ledger::new(&places);
    ledger.give(&secret, options.valid())?;
    let token = Token { secret, port: own.config.port, addresses: own.addresses() }.to_text();
    if !options.foreground {
        units::open_door()?;
    }
    let minutes = options.valid().as_secs() / 60;
    output.progress(&format!(
        "Run this on the new machine within {minutes} minutes. The token is secret, and valid for \
         one machine:"
    ));
    let shown = json!({ "reply": "token", "token": token, "valid_minutes": minutes });
    output.local(&shown, &format!("wolfpack node join {token}"))?;
    if options.foreground { admit(session) } else { Ok(()) }
}

/// `wolfpack node token --revoke`: also where no service runs.
fn revoke(output: &mut Output, only: Option<&str>) -> Result<(), Failure> {
    let only = only.map(|text| {
        let token = Token::parse(text);
        token.map(|token| token_name(&token.secret)).map_err(|why| {
            let advice = "without a token, all tokens of this node are revoked";
            Failure::new(Exit::Usage, format!("the token {why}"), advice)
        })
    });
    let count = Ledger::new(&Places::default()).revoke(only.transpose()?)?;
    let text = match count {
        0 => "this node has no such token; tokens are revoked on the node that created them"
            .to_owned(),
        1 => "one token is revoked; tokens of other nodes are revoked there".to_owned(),
        _ => format!("{count} tokens are revoked; tokens of other nodes are revoked there"),
    };
    output.local(&json!({ "reply": "revoked", "tokens": count }), &text)
}

/// Which tokens of this node are open, as a line of its own: for who has just shut somebody out.
pub(crate) fn still_open() -> String {
    let open = open_in_words(&Ledger::new(&Places::default()).open());
    if open.is_empty() { open } else { format!("\n{open}") }
}

fn random(bytes: &mut [u8]) -> Result<(), Failure> {
    getrandom::fill(bytes).map_err(|e| Failure::new(Exit::Internal, format!("no entropy: {e}"), ""))
}

/// `wolfpack node admit`: listens while a token is good.
pub(crate) fn admit(session: &Session) -> Result<(), Failure> {
    let places = Places::default();
    let own = Own::read(&places)?;
    let ledger = Ledger::new(&places);
    let door = Arc::new(Door::new(session.socket.clone(), session.timeout(), places));
    let mut listening = 0;
    for address in own.addresses() {
        let at = SocketAddr::new(address, own.config.port);
        match TcpListener::bind(at) {
            Ok(listener) => {
                listening += 1;
                let door = Arc::clone(&door);
                thread::spawn(move || listen(&listener, &door));
            }
            Err(e) => eprintln!("cannot listen on {at}: {e}"),
        }
    }
    if listening == 0 {
        let what = "new machines cannot reach this node: it cannot listen on any address";
        return Err(Failure::new(
            Exit::Internal,
            what,
            "'ss -ltnp' shows which program uses the port",
        ));
    }
    while !ledger.open().is_empty() || door.admitting.try_write().is_err() {
        thread::sleep(LOOK);
    }
    Ok(())
}

struct Door {
    socket: PathBuf,
    timeout: Duration,
    places: Places,
    strangers: Strangers,
    /// Read while a machine that has shown its token waits for the answer. The server outlasts that.
    admitting: RwLock<()>,
}

impl Door {
    fn new(socket: PathBuf, timeout: Duration, places: Places) -> Self {
        Self {
            socket,
            timeout,
            places,
            strangers: Strangers::default(),
            admitting: RwLock::default(),
        }
    }
}

fn listen(listener: &TcpListener, door: &Arc<Door>) {
    for guest in listener.incoming().flatten() {
        let Ok(stranger) = door.strangers.enter(&guest) else { continue };
        let door = Arc::clone(door);
        // Without a thread the connection ends, and the machine says so.
        let _ = thread::Builder::new().spawn(move || {
            let from = guest.peer_addr().map_or_else(|_| "?".into(), |a| a.ip().to_string());
            match serve(guest, stranger, &door) {
                Ok(said) => eprintln!("{from}: {said}"),
                Err(e) => eprintln!("{from}: the connection was lost: {e}"),
            }
        });
    }
}

/// One conversation; what came of it, for the journal.
fn serve(guest: TcpStream, stranger: Stranger, door: &Door) -> io::Result<String> {
    let Door { socket, timeout, places, .. } = door;
    let mut guest = Timed::new(guest, HEARD);
    if take::<8>(&mut guest)? != *MAGIC {
        guest.write_all(&[TokenVerdict::OtherVersion as u8])?;
        return Ok("uses another protocol".into());
    }
    let name = take::<8>(&mut guest)?;
    let greeting = take::<{ Caller::GREETING_BYTES }>(&mut guest)?;
    let ledger = Ledger::new(places);
    let secret = match ledger.look(name) {
        Look::Good(secret) => secret,
        Look::Expired => {
            guest.write_all(&[TokenVerdict::Expired as u8])?;
            return Ok("used an expired token".into());
        }
        Look::Unknown => {
            guest.write_all(&[TokenVerdict::Unknown as u8])?;
            return Ok("used a token that this node did not create".into());
        }
    };
    let other = |e: Failure| io::Error::other(e.what);
    let mut fresh: Fresh = Zeroizing::new([0; 48]);
    random(fresh.as_mut_slice()).map_err(other)?;
    // The guest knows this node by the token alone.
    let mut secret_of_the_key = Zeroizing::new([0; 32]);
    random(secret_of_the_key.as_mut_slice()).map_err(other)?;
    let key = NodeKey::from_bytes(*secret_of_the_key);
    let caller = Caller::new(End::Host, &secret, key, &fresh);
    let mine = caller.greeting();
    let Some(mut channel) = caller.agree(&greeting) else {
        return Ok("has an invalid key".into());
    };
    guest.write_all(&[&[TokenVerdict::Good as u8], mine.as_slice()].concat())?;
    let Some(said) = hear::<Application>(&mut guest, &mut channel)? else {
        return Ok("used a token with the wrong secret".into());
    };
    drop(stranger);
    let _admitting = door.admitting.read();
    let peer = channel.peer();
    let ask = |request: &Request| -> Result<Reply, Failure> {
        Ok(wolfpack_client::Client::connect(socket, *timeout)?.request(request)?)
    };
    let admitted = ledger.spend(name, peer, |again| take_in(places, &ask, &said, (peer, again)));
    let (answer, told) = match admitted {
        Ok(answer) => (answer, format!("joins as node '{}'", said.name)),
        Err(e) => {
            let told = format!("cannot join as '{}': {}", said.name.escape_debug(), e.what);
            (Answer::Refused { what: e.what, advice: e.advice }, told)
        }
    };
    guest.extend(TIMEOUT);
    say(&mut guest, &mut channel, &answer)?;
    Ok(told)
}

/// Makes the machine a node, and says what it needs to be one.
fn take_in(
    places: &Places,
    ask: &dyn Fn(&Request) -> Result<Reply, Failure>,
    guest: &Application,
    (key, again): (PublicKey, bool),
) -> Result<Answer, Failure> {
    let own = Own::read(places)?;
    let Reply::Cluster(status) = ask(&Request::ClusterStatus)? else {
        return Err(refuse("the service returned no status", "try again"));
    };
    let (id, known) = may_join(&own.config, &status, guest, (key, again))?;
    let interfaces = machine::interfaces(|_| true)?;
    let host = Host {
        text: &own.text,
        config: &own.config,
        interfaces: &interfaces,
        quorum: &status.quorum,
        evicted: &evicted(&status),
    };
    let made = make(&host, guest, id, key)?;
    // Checked before anything is changed.
    ClusterKey::load(&own.config.key_file).map_err(|e| refuse(e.to_string(), ""))?;
    let cluster_key = fs::read_to_string(&own.config.key_file);
    let cluster_key = cluster_key.map_err(|e| refuse(e.to_string(), ""))?;
    if !known {
        let contact = Contact {
            addresses: made.addresses,
            public_key: key,
            machine: guest.machine,
            since: Seq(0),
        };
        let request = Request::NodeAdmit { node: guest.name.clone(), id, contact };
        insist(|| ask(&request))?;
    }
    Ok(Answer::Admitted {
        cluster: status.name.unwrap_or_default(),
        host: status.node,
        config: made.text,
        cluster_key,
    })
}

/// Asks again while the cluster regroups.
fn insist(mut ask: impl FnMut() -> Result<Reply, Failure>) -> Result<Reply, Failure> {
    let end = Instant::now() + TIMEOUT / 2;
    let mut again = false;
    loop {
        match ask() {
            Err(e) if matches!(e.exit, Exit::Busy | Exit::InDoubt) && Instant::now() < end => {
                thread::sleep(LOOK);
            }
            // No refusal for sure: an earlier try may have been carried out without an answer.
            Err(e) if again => return Err(Failure { exit: Exit::Failed, ..e }),
            said => return said,
        }
        again = true;
    }
}

fn evicted(status: &ClusterStatus) -> BTreeSet<NodeId> {
    let evicted = status.nodes.iter().filter(|n| n.state == NodeState::Evicted);
    evicted.filter_map(|n| NodeId::new(n.id).ok()).collect()
}

/// Which node the machine becomes; whether it is that one already (it lost our answer). `again`: the
/// machine has used its token before.
fn may_join(
    config: &Config,
    status: &ClusterStatus,
    guest: &Application,
    (key, again): (PublicKey, bool),
) -> Result<(NodeId, bool), Failure> {
    let name = &guest.name;
    if !valid_name(name) || name == "localhost" {
        let what = format!("'{}' is not a valid node name", name.escape_debug());
        return Err(refuse(what, "choose another one: --name NAME"));
    }
    let level = VersionRange { min: status.protocol, max: status.protocol };
    if guest.versions.common(level).is_none() {
        return Err(refuse(
            format!(
                "the machine has Wolfpack {} with protocol version {}, but the cluster uses {}",
                guest.release, guest.versions, status.protocol
            ),
            format!("install Wolfpack {} on it", env!("CARGO_PKG_VERSION")),
        ));
    }
    if machine::identity()? == guest.machine {
        return Err(refuse(
            format!(
                "this machine is a copy of node '{}': /etc/machine-id is the same",
                status.node
            ),
            "give it a new identity: 'rm -f /etc/machine-id /var/lib/dbus/machine-id \
             /var/lib/wolfpack/node.key; systemd-machine-id-setup', then restart it",
        ));
    }
    place(config, &evicted(status), name, (key, again))
}

/// The place among the nodes for a machine of this name and key.
fn place(
    config: &Config,
    evicted: &BTreeSet<NodeId>,
    name: &str,
    (key, again): (PublicKey, bool),
) -> Result<(NodeId, bool), Failure> {
    let same = |node: &&NodeConfig| node.public_key == Some(key);
    // The token was for joining once. Who was shut out since does not come back by it.
    if again
        && let Some(node) = config.nodes.values().find(same).filter(|n| evicted.contains(&n.id))
    {
        let what = format!(
            "this machine was node '{}', which was evicted after it used this token",
            node.name
        );
        return Err(refuse(what, format!("to add it again, {ANOTHER}")));
    }
    if let Some(node) = config.nodes.values().find(|n| n.name == *name) {
        return match node.public_key == Some(key) {
            _ if evicted.contains(&node.id) => Ok((node.id, false)),
            true => Ok((node.id, true)),
            false => Err(refuse(
                format!("node '{name}' already exists"),
                format!(
                    "choose another name (--name), or, if this machine replaces it, run 'wolfpack \
                     node remove {name}' on a node of the cluster, and use this token again"
                ),
            )),
        };
    }
    if let Some(node) = config.nodes.values().find(|n| n.public_key == Some(key)) {
        return Err(refuse(
            format!("this machine is a copy of node '{}': it has the same key", node.name),
            "remove /var/lib/wolfpack/node.key on the new machine, then join again",
        ));
    }
    let taken = |id: &NodeId| config.nodes.contains_key(id) || evicted.contains(id);
    let free = NodeId::all().find(|id| !taken(id));
    free.map(|id| (id, false))
        .ok_or_else(|| refuse("the cluster has 64 nodes, which is the limit", ""))
}

#[cfg(test)]
mod tests {
    use wolfpack_types::Guid;

    use super::super::wire::opening;
    use super::*;

    /// What a machine is told that has greeted with a good token, when `meanwhile` comes before it says who
    /// it is.
    fn told(meanwhile: impl FnOnce(&Ledger, &TokenSecret)) -> String {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let places = Places { config: at("toml"), key: at("key"), state: at("s"), run: at("r") };
        let ledger = Ledger::new(&places);
        let secret = Zeroizing::new([7; 16]);
        ledger.give(&secret, Duration::from_secs(60)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut guest = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let door = Door::new(at("no-service"), TIMEOUT, places);
        let stranger = door.strangers.enter(&accepted).unwrap();
        let host = thread::spawn(move || serve(accepted, stranger, &door));

        let key = NodeKey::from_bytes([5; 32]);
        let caller = Caller::new(End::Guest, &secret, key, &Zeroizing::new([6; 48]));
        guest.write_all(&opening(token_name(&secret), &caller)).unwrap();
        assert_eq!(take::<1>(&mut guest).unwrap(), [TokenVerdict::Good as u8]);
        let mut channel = caller.agree(&take(&mut guest).unwrap()).unwrap();
        meanwhile(&ledger, &secret);
        let application = Application {
            release: "1".into(),
            versions: VersionRange::OWN,
            name: "b".into(),
            machine: Guid(5),
            interfaces: Vec::new(),
            chosen: [].into(),
        };
        say(&mut guest, &mut channel, &application).unwrap();
        let answer = hear::<Answer>(&mut guest, &mut channel).unwrap().unwrap();
        host.join().unwrap().unwrap();
        match answer {
            Answer::Refused { what, .. } => what,
            Answer::Admitted { .. } => panic!("there is no cluster to be admitted to"),
        }
    }

    #[test]
    fn silent_clients_keep_no_machine_out() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let places = Places { config: at("toml"), key: at("key"), state: at("s"), run: at("r") };
        let door = Arc::new(Door::new(at("no-service"), TIMEOUT, places));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || listen(&listener, &door));
        let _silent =
            [(); wolfpack_host::STRANGERS_MAX + 1].map(|()| TcpStream::connect(address).unwrap());
        let mut guest = TcpStream::connect(address).unwrap();
        guest.write_all(&[0; 8]).unwrap();
        assert_eq!(take::<1>(&mut guest).unwrap(), [TokenVerdict::OtherVersion as u8]);
    }

    #[test]
    fn a_token_is_looked_at_again_when_the_machine_has_spoken() {
        let used = told(|ledger, secret| {
            ledger.spend(token_name(secret), PublicKey([9; 32]), |_| Ok(())).unwrap();
        });
        assert!(used.contains("used by another machine"), "{used}");
        let over = told(|ledger, secret| ledger.give(secret, Duration::ZERO).unwrap());
        assert!(over.contains("expired"), "{over}");
        let good = told(|_, _| {});
        assert!(good.contains("cannot read"), "it gets as far as the configuration: {good}");
    }

    #[test]
    fn who_was_evicted_does_not_come_back_by_the_token_that_it_had_used() {
        let (ours, other) = (PublicKey([5; 32]), PublicKey([6; 32]));
        let text = format!(
            "node = \"a\"\ncluster_key = \"/k\"\nquorum = \"node-and-share\"\n\
             [[network]]\nname = \"lan\"\ninterface = \"eth0\"\n\
             [[peer]]\nid = 1\nname = \"a\"\naddresses = {{ lan = \"10.0.0.1\" }}\n\
             [[peer]]\nid = 2\nname = \"b\"\naddresses = {{ lan = \"10.0.0.2\" }}\n\
             public_key = \"{ours}\"\n[witness]\nshare = \"/w\"\n"
        );
        let config = Config::parse(&text).unwrap();
        let two = NodeId::new(2).unwrap();
        let (nobody, evicted) = (BTreeSet::new(), BTreeSet::from([two]));
        assert_eq!(
            place(&config, &nobody, "b", (ours, true)).unwrap(),
            (two, true),
            "a lost answer"
        );
        assert_eq!(
            place(&config, &evicted, "b", (ours, false)).unwrap(),
            (two, false),
            "a new token"
        );
        assert_eq!(
            place(&config, &evicted, "b", (other, false)).unwrap(),
            (two, false),
            "another machine"
        );
        for name in ["b", "c"] {
            let e = place(&config, &evicted, name, (ours, true)).unwrap_err();
            assert!(e.what.contains("was evicted"), "{e:?}");
        }
    }

    #[test]
    fn a_refusal_after_a_try_without_an_answer_is_none_for_sure() {
        let fail = |exit| Err(Failure::new(exit, "", ""));
        assert_eq!(insist(|| fail(Exit::Invalid)).unwrap_err().exit, Exit::Invalid);
        let mut tries = [Exit::InDoubt, Exit::Invalid].into_iter();
        let e = insist(|| fail(tries.next().unwrap())).unwrap_err();
        assert_eq!(e.exit, Exit::Failed);
    }
}
