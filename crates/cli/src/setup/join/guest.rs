//! The joining machine's side: finds a member through the token, is admitted, writes the files it
//! receives, starts its units, and waits until it is a member.

use std::collections::BTreeMap;
use std::io::{self, BufRead, IsTerminal, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, NodeState, Reply, Request, ServiceState};
use wolfpack_netdrv::NodeKey;
use wolfpack_netdrv::join::{Caller, Channel, End, Fresh, token_name};
use wolfpack_types::VersionRange;
use zeroize::Zeroizing;

use super::JoinOptions;
use super::ledger::ANOTHER;
use super::token::Token;
use super::wire::{Answer, Application, TIMEOUT, TokenVerdict, hear, opening, say, take};
use crate::exit::{Exit, Failure};
use crate::output::{Output, SETUP_LOG};
use crate::session::Session;
use crate::setup::{Places, START_OVER, as_root, machine, own_key, units, wanted, write_secret};

/// For one address; there may be others.
const CONNECT: Duration = Duration::from_secs(2);
/// The door may just be opening.
const KNOCK: Duration = Duration::from_secs(4);
const MEMBER: Duration = Duration::from_secs(180);
/// A token with the command before it is shorter.
const LINE_BYTES_MAX: u64 = 4096;

/// `wolfpack node join`.
pub(crate) fn join(
    session: &Session,
    output: &mut Output,
    options: &JoinOptions,
) -> Result<(), Failure> {
    let text = match options.token.as_str() {
        "-" => read_token(output)?,
        given => Zeroizing::new(given.to_owned()),
    };
    let token = Token::parse(&text)
        .map_err(|why| Failure::new(Exit::Usage, format!("the token {why}"), ANOTHER))?;
    let chosen = chosen(&options.networks)?;
    as_root("add this machine to a cluster")?;
    let places = Places::default();
    if let Err(e) = places.must_be_new() {
        leave(session, output, options, (&token, &places), e)?;
    }
    units::available()?;
    output.keep_transcript(SETUP_LOG.as_ref(), "node join");
    let application = Application {
        release: env!("CARGO_PKG_VERSION").into(),
        versions: VersionRange::OWN,
        name: options.name.clone().unwrap_or_else(machine::host_name),
        machine: machine::identity()?,
        interfaces: machine::interfaces(|i| {
            chosen.values().any(|word| *word == i.name || word.parse() == Ok(i.address))
        })?,
        chosen,
    };
    let key = own_key(&places)?;
    places.try_to_write()?;
    output.progress(&format!("joining the cluster as '{}'", application.name));
    let (stream, at) = connect(&token)?;
    let said = converse(stream, &token, key, &application);
    let said = said.map_err(|e| {
        let what = format!("the connection to {at} was lost: {e}");
        let advice = "run the command again within five minutes, while the token is valid";
        Failure::new(Exit::Failed, what, advice)
    })??;
    let (cluster, host, config, cluster_key) = match said {
        Answer::Admitted { cluster, host, config, cluster_key } => {
            (cluster, host, config, Zeroizing::new(cluster_key))
        }
        Answer::Refused { what, advice } => return Err(Failure::new(Exit::Invalid, what, advice)),
    };
    output.progress(&format!("node '{host}' has informed all members of cluster '{cluster}'"));
    // Somebody may have set the machine up meanwhile: what is there stays.
    places.must_be_new()?;
    crate::commands::key::write_key(&places.key, &cluster_key)?;
    // Last: with it the machine is a node.
    if let Err(e) = write_secret(&places.config, &config) {
        places.remove()?;
        let advice = "free some space, then run the same command again within five minutes; later, create \
             another token ('wolfpack node token')";
        return Err(Failure { advice: advice.into(), ..e });
    }
    crate::setup::interrupt::advise(format!(
        "this machine goes on joining after 'systemctl enable --now wolfpack-guard wolfpackd'; then run \
         'wolfpack node prepare'. To undo the join, run '{START_OVER}', and evict the node"
    ));
    output.progress("starting the guard and the cluster service");
    units::start()?;
    let status = units::wait_member(session, output, MEMBER)?;
    let members = status.view.map(|view| view.members).unwrap_or_default();
    let text = format!(
        "this machine is node '{}' of cluster '{cluster}'; members: {}",
        status.node,
        members.join(", ")
    );
    let node = &status.node;
    let mut shown =
        json!({ "reply": "joined", "cluster": cluster, "node": node, "members": members });
    // The machine is a node, whatever it still lacks.
    let lack = crate::setup::life::prepare_roles(session, output).err();
    let unprepared = lack.map(|e| format!("{}\n  {}", e.what, e.advice));
    shown["unprepared"] = json!(unprepared);
    output.local(&shown, &format!("{text}\n{}", unprepared.unwrap_or_default()))
}

/// The values of `--network`.
fn chosen(given: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let one = |text: &String| {
        let (network, place) = text.split_once('=').ok_or_else(|| {
            let what =
                format!("'--network {text}' does not say which network is on which interface");
            let advice =
                "write NAME=INTERFACE; 'wolfpack network list' on a member lists the names";
            Failure::new(Exit::Usage, what, advice)
        })?;
        Ok((network.to_owned(), place.to_owned()))
    };
    given.iter().map(one).collect()
}

/// Gives up the cluster that this machine is alone in, if nothing is lost by that and it is wanted: who has
/// created one on each machine has no other way back. Else the machine is refused, for the reason given.
fn leave(
    session: &Session,
    output: &mut Output,
    options: &JoinOptions,
    (token, places): (&Token, &Places),
    refusal: Failure,
) -> Result<(), Failure> {
    let Ok(Reply::Cluster(status)) = session.ask(&Request::ClusterStatus) else {
        return Err(refusal);
    };
    let Some(cluster) = empty_cluster(&status) else { return Err(refusal) };
    let what = format!("this machine is the only node of cluster '{cluster}', which has no groups");
    if !options.leave && !wanted(&format!("{what}. Leave it and join the other one?")) {
        let advice = "to leave that cluster and join the other one, add --leave";
        return Err(Failure::new(Exit::Invalid, what, advice));
    }
    // Not before the other cluster was there.
    drop(connect(token)?);
    output.progress(&format!("leaving cluster '{cluster}'"));
    units::stop();
    places.remove()?;
    places.must_be_new()
}

/// The name of the cluster, if it has this node and nothing else.
fn empty_cluster(status: &ClusterStatus) -> Option<&str> {
    let nodes = status.nodes.iter().filter(|node| node.state != NodeState::Evicted).count();
    let empty = nodes == 1 && status.groups.is_empty() && status.resources.is_empty();
    if empty && status.state == ServiceState::Member { status.name.as_deref() } else { None }
}

/// The token from standard input.
fn read_token(output: &mut Output) -> Result<Zeroizing<String>, Failure> {
    let input = io::stdin();
    if input.is_terminal() {
        output.progress("Token:");
    }
    first_token(input.lock()).map_err(|e| {
        let what = format!("the token cannot be read from standard input: {e}");
        Failure::new(Exit::Usage, what, ANOTHER)
    })
}

fn first_token(input: impl BufRead) -> io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::new());
    input.take(LINE_BYTES_MAX).read_line(&mut line)?;
    // 'node token' prints the whole command, with the token as its last word.
    Ok(Zeroizing::new(line.split_whitespace().last().unwrap_or_default().to_owned()))
}

fn connect(token: &Token) -> Result<(TcpStream, SocketAddr), Failure> {
    let end = Instant::now() + KNOCK;
    loop {
        let mut last = String::new();
        for &address in &token.addresses {
            let at = SocketAddr::new(address, token.port);
            match TcpStream::connect_timeout(&at, CONNECT) {
                Ok(stream) => return Ok((stream, at)),
                Err(e) => last += &format!("\n  {at}: {e}"),
            }
        }
        if Instant::now() >= end {
            let what = format!("the node that created the token cannot be reached:{last}");
            let advice = format!(
                "check that this machine is on its networks and that no firewall blocks TCP and \
                 UDP port {}; if the token is old, {ANOTHER}",
                token.port
            );
            return Err(Failure::new(Exit::Failed, what, advice));
        }
        thread::sleep(Duration::from_millis(500));
    }
}

/// The whole conversation. Inner error: the token is refused.
fn converse(
    mut host: TcpStream,
    token: &Token,
    key: NodeKey,
    application: &Application,
) -> io::Result<Result<Answer, Failure>> {
    host.set_read_timeout(Some(TIMEOUT))?;
    host.set_write_timeout(Some(TIMEOUT))?;
    let mut fresh: Fresh = Zeroizing::new([0; 48]);
    getrandom::fill(fresh.as_mut_slice()).map_err(io::Error::other)?;
    let caller = Caller::new(End::Guest, &token.secret, key, &fresh);
    host.write_all(&opening(token_name(&token.secret), &caller))?;
    let refused = |what: &str| Ok(Err(Failure::new(Exit::Invalid, what, ANOTHER)));
    let [standing] = take::<1>(&mut host)?;
    match TokenVerdict::from_code(standing) {
        Some(TokenVerdict::Good) => {}
        Some(TokenVerdict::Unknown) => {
            return refused("the node does not know this token, perhaps because it was restarted");
        }
        Some(TokenVerdict::Expired) => return refused("this token has expired"),
        Some(TokenVerdict::OtherVersion) | None => {
            return refused("it runs another release of Wolfpack, or is not a node");
        }
    }
    let greeting = take::<{ Caller::GREETING_BYTES }>(&mut host)?;
    let Some(mut channel) = caller.agree(&greeting) else {
        return refused("the machine that answers is not the node that created the token");
    };
    speak(&mut host, &mut channel, application)
}

fn speak(
    host: &mut TcpStream,
    channel: &mut Channel,
    application: &Application,
) -> io::Result<Result<Answer, Failure>> {
    say(host, channel, application)?;
    Ok(hear::<Answer>(host, channel)?.ok_or_else(|| {
        let what =
            "the machine that answers is not the node that created the token: nothing was accepted \
             from it";
        Failure::new(Exit::Invalid, what, "check which machine has the address of that node")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_cluster_of_one_node_is_given_up() {
        let mut status = crate::output::render::tests::status();
        assert_eq!(empty_cluster(&status), None);
        status.nodes[1].state = NodeState::Evicted;
        assert_eq!(empty_cluster(&status), None, "it has groups");
        status.groups.clear();
        assert_eq!(empty_cluster(&status), None, "it has resources");
        status.resources.clear();
        assert_eq!(empty_cluster(&status), Some("demo"));
        status.nodes[1].state = NodeState::Down;
        assert_eq!(empty_cluster(&status), None);
    }

    #[test]
    fn the_token_is_the_last_word_of_the_first_line() {
        for line in
            ["wolfpack1-abc\nmore\n", "wolfpack node join wolfpack1-abc", " wolfpack1-abc \n"]
        {
            assert_eq!(first_token(line.as_bytes()).unwrap().as_str(), "wolfpack1-abc");
        }
        assert_eq!(first_token(&b""[..]).unwrap().as_str(), "");
        first_token(&b"\xff\n"[..]).unwrap_err();
    }
}
