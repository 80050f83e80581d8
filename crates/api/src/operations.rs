//! Long-running operations: tracks each change until it finishes, as `--wait` does. The node that
//! started them keeps a bounded number of the most recent. The identity of one holds its goal, so any
//! other node can follow it too.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use wolfpack_admin::api::Reply;
use wolfpack_host::lock;
use wolfpack_insight::goal::{FAILED_FOR, Goal, Progress};
use wolfpack_insight::{Service, clock};
use wolfpack_types::codec;
use wolfpack_types::tree::Bytes;

use crate::problem::{Kind, Problem};

const KEPT: usize = 1000;
/// Of those that other nodes have started.
const ADOPTED: usize = 32;
/// Between two looks.
const PERIOD: Duration = Duration::from_millis(250);
/// Looks at a time: however many operations there are, the service has others to answer.
const LOOKS: usize = 4;
/// What is not there after this time is not waited for any more.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// A change under way, or its end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Operation {
    pub(crate) id: String,
    /// What is to be so at its end.
    pub(crate) what: String,
    pub(crate) by: String,
    pub(crate) state: State,
    /// How far it is, in words.
    pub(crate) progress: String,
    pub(crate) began_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ended_ms: Option<u64>,
    /// Why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<Problem>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    Running,
    Done,
    Failed,
}

type Followed = watch::Receiver<Operation>;

#[derive(Debug)]
pub(crate) struct Operations {
    all: Mutex<VecDeque<Followed>>,
    /// Not listed, because whoever asks for one can have made it up.
    adopted: Mutex<VecDeque<Followed>>,
    looks: Arc<Semaphore>,
}

impl Default for Operations {
    fn default() -> Self {
        Self {
            all: Mutex::default(),
            adopted: Mutex::default(),
            looks: Arc::new(Semaphore::new(LOOKS)),
        }
    }
}

impl Operations {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Followed>> {
        lock(&self.all)
    }

    /// Follows a change that was made, towards its goal.
    pub(crate) fn begin(&self, service: Service, goal: Goal, by: &str) -> Followed {
        let mut all = self.lock();
        let began_ms = clock::now_us() / 1000;
        let last = all.back().map(|last| last.borrow().began_ms);
        // Also if two begin at once, or the clock was set back.
        let began_ms = last.map_or(began_ms, |last| began_ms.max(last + 1));
        self.follow((&mut all, KEPT), service, (began_ms, goal, by))
    }

    fn follow(
        &self,
        (all, most): (&mut VecDeque<Followed>, usize),
        service: Service,
        (began_ms, goal, by): (u64, Goal, &str),
    ) -> Followed {
        let (news, operation) = watch::channel(Operation {
            id: Bytes(codec::encode(&(began_ms, &goal, by))).to_string(),
            what: goal.to_string(),
            by: by.to_owned(),
            state: State::Running,
            progress: String::new(),
            began_ms,
            ended_ms: None,
            problem: None,
        });
        all.push_back(operation.clone());
        if all.len() > most {
            all.pop_front();
        }
        tokio::spawn(follow(service, goal, news, Arc::clone(&self.looks)));
        operation
    }

    /// All that are kept, the newest first.
    pub(crate) fn list(&self) -> Vec<Operation> {
        self.lock().iter().rev().map(|one| one.borrow().clone()).collect()
    }

    pub(crate) fn get(&self, service: &Service, id: &str) -> Result<Followed, Problem> {
        let mut adopted = lock(&self.adopted);
        if let Some(known) = self.lock().iter().chain(&*adopted).find(|one| one.borrow().id == id) {
            return Ok(known.clone());
        }
        let read = Bytes::parse(id)
            .and_then(|id| codec::decode::<(u64, Goal, String)>("operation", &id.0).ok());
        let recent = read.filter(|(began_ms, ..)| {
            Duration::from_millis(began_ms.abs_diff(clock::now_us() / 1000)) < TIMEOUT
        });
        let Some((began_ms, goal, by)) = recent else {
            let what = format!("there is no operation '{}'", id.escape_debug());
            return Err(Problem::new(
                Kind::Unknown,
                what,
                "after an hour, only the node that started it knows it",
            ));
        };
        Ok(self.follow((&mut adopted, ADOPTED), service.clone(), (began_ms, goal, &by)))
    }
}

/// Waits so long for the end of an operation; how it is then.
pub(crate) async fn ended(mut operation: Followed, timeout: Duration) -> Operation {
    let end = operation.wait_for(|now| now.state != State::Running);
    if let Ok(Ok(end)) = tokio::time::timeout(timeout, end).await {
        return end.clone();
    }
    operation.borrow().clone()
}

/// Waits for the first look, so that an operation that another node has finished is not called running.
pub(crate) async fn examined(mut operation: Followed) -> Followed {
    // If it is no longer followed, its last state is all there is.
    let _ = operation.wait_for(|now| now.state != State::Running || !now.progress.is_empty()).await;
    operation
}

async fn follow(
    service: Service,
    goal: Goal,
    news: watch::Sender<Operation>,
    looks: Arc<Semaphore>,
) {
    let began = Instant::now();
    let mut failed_since = None;
    while !news.is_closed() {
        let goal = goal.clone();
        let service = service.clone();
        let look = move || look(&service, &goal);
        let turn = looks.acquire().await;
        let looked = tokio::task::spawn_blocking(look).await;
        drop(turn);
        let looked =
            looked.unwrap_or_else(|e| Err(Problem::new(Kind::Internal, e.to_string(), "")));
        let (state, failure) = match looked {
            Ok((Progress::There, _)) => return end(&news, State::Done, None),
            Ok((Progress::Under(state), _)) => {
                failed_since = None;
                (state, None)
            }
            // It counts if it lasts: the state may be the one from before the change.
            Ok((Progress::Failed(state, _), why)) => {
                let since = *failed_since.get_or_insert_with(Instant::now);
                (state, (since.elapsed() >= FAILED_FOR).then_some(why))
            }
            // The service may just be starting anew, or the cluster be regrouping.
            Err(e) if matches!(e.kind, Kind::NotRunning | Kind::Busy | Kind::NoQuorum) => {
                (e.detail, None)
            }
            Err(problem) => return end(&news, State::Failed, Some(problem)),
        };
        if failure.is_some() || began.elapsed() >= TIMEOUT {
            let why = failure.filter(|why| !why.is_empty()).map(|why| format!(": {why}"));
            let what = format!("{state}{}", why.unwrap_or_default());
            let problem = Problem::new(Kind::Failed, what, "GET /v1/problems shows what to do");
            return end(&news, State::Failed, Some(problem));
        }
        news.send_modify(|operation| operation.progress = state);
        tokio::time::sleep(PERIOD).await;
    }
}

/// How far it is, and what failed resources say of it.
fn look(service: &Service, goal: &Goal) -> Result<(Progress, String), Problem> {
    let reply: Reply = service.ask(&goal.question())?;
    let progress = goal.progress(&reply);
    let why = match &progress {
        Progress::Failed(_, because) => {
            let said = goal.reasons(Some(&reply), &mut |question| service.ask(question));
            if said.is_empty() { because.clone() } else { said }
        }
        _ => String::new(),
    };
    Ok((progress, why))
}

fn end(news: &watch::Sender<Operation>, state: State, problem: Option<Problem>) {
    news.send_modify(|operation| {
        operation.state = state;
        operation.ended_ms = Some(clock::now_us() / 1000);
        operation.problem = problem;
        operation.progress.clear();
    });
}
