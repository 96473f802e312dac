//! Tests the node's behavior while the containers on a volume are frozen. The tests simulate the freezer.

use tokio::io::{AsyncBufReadExt, BufReader, DuplexStream, Lines};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::write_locks::{VOLUME, add_job, with_job};
use super::*;
use crate::engine::{OutputStream, ProcessState, StartedExec, Volume};
use crate::files::cached::CachedCopy;
use crate::files::layout::Location;
use crate::files::staging::staging_name;
use crate::files::state_file::{Phase, StateFile};

const FREEZE_LIMIT: Duration = Duration::from_secs(10);

struct Freezer<'a> {
    fixture: &'a Fixture,
    orders: Lines<BufReader<DuplexStream>>,
    lines: mpsc::UnboundedSender<String>,
}

impl<'a> Freezer<'a> {
    fn of(fixture: &'a Fixture) -> Self {
        let ((input, orders), (lines, mut messages)) = (tokio::io::duplex(1024), mpsc::unbounded_channel::<String>());
        let output = stream::poll_fn(move |context| messages.poll_recv(context));
        let output = output.map(|line| Ok((OutputStream::Stdout, line.into()))).boxed();
        fixture.engine.state().helper = Some(Box::new(|_| unreachable!("no volume is read")));
        fixture.engine.state().freezer = Some(StartedExec { id: String::new(), input: Box::pin(input), output });
        Freezer { fixture, orders: BufReader::new(orders).lines(), lines }
    }

    async fn freeze(&mut self) {
        let id = self.fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
        assert_eq!(self.orders.next_line().await.unwrap().unwrap(), format!("10000 {id}"));
        self.fixture.engine.change("shop-web-0", "pause", |container, _| container.state = ProcessState::Paused);
        self.lines.send("frozen\n".to_owned()).unwrap();
    }

    fn end(self, line: &str) {
        self.fixture.engine.change("shop-web-0", "unpause", |container, _| container.state = ProcessState::Running);
        self.lines.send(format!("{line}\n")).unwrap();
    }
}

async fn settled(fixture: &Fixture) -> Settled {
    fixture.engine.exit("shop-job-0", 0);
    fixture.runtime.settle(&[VOLUME.to_owned()], |_| ()).await.unwrap()
}

fn is_paused(fixture: &Fixture) -> bool {
    fixture.engine.state().containers.values().any(|container| container.state == ProcessState::Paused)
}

#[tokio::test(start_paused = true)]
async fn a_frozen_replica_stays_in_routing_and_a_users_pause_still_shows() {
    let fixture = with_job().await;
    let (mut freezer, before) = (Freezer::of(&fixture), fixture.bench.observed("shop-web-0"));
    let settled = settled(&fixture).await;
    let work = async {
        sleep(Duration::from_secs(3)).await;
        assert!(is_paused(&fixture));
        Ok(())
    };
    let freezing = async {
        freezer.freeze().await;
        freezer.orders.next_line().await.unwrap();
        assert_eq!(fixture.bench.observed("shop-web-0"), before);
        freezer.end("thawed");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.bench.observed("shop-web-0"), before);
    };
    tokio::join!(settled.freeze_for(FREEZE_LIMIT, work), freezing).0.unwrap();
    fixture.engine.change("shop-web-0", "pause", |container, _| container.state = ProcessState::Paused);
    fixture.until(|observed| observed.state == ReplicaState::Degraded).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_frozen_before_the_job_has_ended_and_nothing_starts_until_the_thaw() {
    let fixture = with_job().await;
    let volumes = [VOLUME.to_owned()];
    let early = tokio::time::timeout(Duration::from_mins(20), fixture.runtime.settle(&volumes, |_| ())).await;
    assert!(early.is_err());
    let settled = settled(&fixture).await;
    fixture.engine.exit("shop-web-0", 1);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.engine.state().calls, [""; 0]);
    assert_eq!(fixture.bench.observed("shop-web-0").unwrap().endpoints, [], "its end is reported all the same");
    drop(settled);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.engine.state().calls, ["start shop-web-0"]);
}

#[tokio::test(start_paused = true)]
async fn a_freeze_reports_that_it_waits_for_a_starting_container() {
    let (fixture, messages, volumes) = (with_job().await, std::sync::Mutex::new(Vec::new()), [VOLUME.to_owned()]);
    fixture.engine.exit("shop-job-0", 0);
    fixture.engine.state().start_response_delay = Duration::from_secs(8);
    fixture.engine.exit("shop-web-0", 1);
    sleep(Duration::from_secs(4)).await;
    let settled = fixture.runtime.settle(&volumes, |doing| messages.lock().unwrap().push(doing.to_owned())).await;
    assert!(settled.is_ok());
    assert_eq!(*messages.lock().unwrap(), ["waiting for a container to finish starting or stopping"]);
}

#[tokio::test(start_paused = true)]
async fn a_freeze_that_exceeds_its_limit_fails_even_if_the_work_just_finished() {
    for work_takes in [Duration::from_secs(9), Duration::from_hours(1)] {
        let fixture = with_job().await;
        let (mut freezer, settled) = (Freezer::of(&fixture), settled(&fixture).await);
        let freezing = async {
            freezer.freeze().await;
            sleep(FREEZE_LIMIT).await;
            freezer.end("late");
        };
        let work = async {
            sleep(work_takes).await;
            Ok(())
        };
        let error = tokio::join!(settled.freeze_for(FREEZE_LIMIT, work), freezing).0.unwrap_err();
        assert!(
            error.message.contains("within the freeze limit of 10s") && error.message.contains("pre_backup"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_daemon_ends_the_freeze_of_a_freezer_that_dies_or_hangs() {
    for dies in [true, false] {
        let fixture = with_job().await;
        let (mut freezer, settled) = (Freezer::of(&fixture), settled(&fixture).await);
        let freezing = async {
            freezer.freeze().await;
            (!dies).then_some(freezer)
        };
        let (result, _hanging) = tokio::join!(settled.freeze_for(FREEZE_LIMIT, async { Ok(()) }), freezing);
        assert!(result.unwrap_err().message.contains("the copy was aborted"));
        assert!(!is_paused(&fixture));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_daemon_ends_an_orphaned_freeze_but_not_a_users_pause() {
    let dir = tempfile::tempdir().unwrap();
    let in_dir = |options: &mut Options| options.files.layout.files = dir.path().to_owned();
    let fixture = add_job(Fixture::with(in_dir)).await;
    let (mut freezer, settled) = (Freezer::of(&fixture), settled(&fixture).await);
    tokio::select! {
        _ = settled.freeze_for(FREEZE_LIMIT, std::future::pending()) => unreachable!(),
        () = async {
            freezer.freeze().await;
            fixture.runtime.shared.end_leftover_freeze().await.unwrap();
        } => assert!(is_paused(&fixture), "a freeze that goes on is left alone"),
    }
    let mut options = Options::for_test(fixture.engine.clone(), fixture.bench.store.clone(), NODE);
    in_dir(&mut options);
    let next = Runtime::new(options);
    drop(next.maintain_files().await);
    assert!(!is_paused(&fixture));
    fixture.engine.change("shop-web-0", "pause", |container, _| container.state = ProcessState::Paused);
    drop(next.maintain_files().await);
    assert!(is_paused(&fixture));
}

#[tokio::test(start_paused = true)]
async fn the_daemon_ends_a_freeze_once_the_engine_is_back() {
    let fixture = with_job().await;
    let (mut freezer, settled) = (Freezer::of(&fixture), settled(&fixture).await);
    let restarting = async {
        freezer.freeze().await;
        fixture.engine.state().down = true;
        drop(freezer);
        sleep(Duration::from_secs(20)).await;
        fixture.engine.state().down = false;
    };
    tokio::join!(settled.freeze_for(FREEZE_LIMIT, std::future::pending()), restarting).0.unwrap_err();
    assert!(!is_paused(&fixture));
}

#[tokio::test(start_paused = true)]
async fn a_second_freeze_begins_after_the_first() {
    let fixture = with_job().await;
    let (mut first, one, other) = (Freezer::of(&fixture), settled(&fixture).await, settled(&fixture).await);
    let freezing = async {
        first.freeze().await;
        let mut second = Freezer::of(&fixture);
        first.orders.next_line().await.unwrap();
        assert!(fixture.engine.state().freezer.is_some(), "the second freezer was started");
        first.end("thawed");
        second.freeze().await;
        second.orders.next_line().await.unwrap();
        second.end("thawed");
    };
    let work = async || {
        sleep(Duration::from_secs(3)).await;
        Ok(())
    };
    let (one, other, ()) =
        tokio::join!(one.freeze_for(FREEZE_LIMIT, work()), other.freeze_for(FREEZE_LIMIT, work()), freezing);
    assert_eq!((one, other), (Ok(()), Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_leftover_staging_copy_is_deleted_but_a_similarly_named_user_volume_is_not() {
    const LEFTOVER: &str = "jaco-staged-3f9a1c3f9a1c";
    for is_staged in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let layout = crate::files::Layout { files: dir.path().to_owned(), ..Default::default() };
        StateFile::in_phase(Phase::New).write(&layout, &Location::Volume(LEFTOVER.to_owned())).await.unwrap();
        let fixture = Fixture::with(|options| options.files.layout = layout);
        let labels = [(label::CLUSTER_ID, "c1")].into_iter().chain(is_staged.then_some(("jaco.staged", "true")));
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let volume =
            Volume { name: LEFTOVER.to_owned(), mountpoint: String::new(), options: Default::default(), labels };
        fixture.engine.state().volumes.insert(LEFTOVER.to_owned(), volume);
        fixture.want("image", 1);
        fixture.running().await;
        assert_eq!(fixture.runtime.volumes().await.unwrap().is_empty(), is_staged);
        let mut never_started = fixture.engine.state().containers.values().next().unwrap().clone();
        never_started.id = "helper".to_owned();
        never_started.labels = [(label::HELPER.to_owned(), "1".to_owned())].into();
        (never_started.name, never_started.sources) = ("helper".to_owned(), [LEFTOVER.to_owned()].into());
        fixture.engine.state().containers.insert("helper".to_owned(), never_started);
        fixture.runtime.maintain_idle_volumes().await.unwrap();
        assert_eq!(fixture.engine.state().volumes.is_empty(), is_staged);
        assert_eq!(fixture.engine.state().containers.contains_key("helper"), !is_staged);
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_removed_although_its_cached_copy_must_wait() {
    let (dir, staged) = (tempfile::tempdir().unwrap(), staging_name(VOLUME));
    let layout = crate::files::Layout { files: dir.path().to_owned(), ..Default::default() };
    StateFile::in_phase(Phase::New).write(&layout, &Location::Volume(staged.clone())).await.unwrap();
    let fixture = Fixture::with(|options| options.files.layout = layout);
    for (name, marker) in [(VOLUME, None), (&staged, Some(("jaco.staged", "true")))] {
        let labels = [(label::CLUSTER_ID, "c1")].into_iter().chain(marker);
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let volume = Volume { name: name.to_owned(), mountpoint: String::new(), options: Default::default(), labels };
        fixture.engine.state().volumes.insert(name.to_owned(), volume);
    }
    let copy = CachedCopy { volume: VOLUME.to_owned(), mountpoint: String::new(), bytes: 0, cached_at: Duration::ZERO };
    assert!(fixture.runtime.shared.runner.files.cached_copies.add(staged.clone(), copy, 1));
    fixture.want("image", 1);
    fixture.running().await;
    let mut foreign = fixture.engine.state().containers.values().next().unwrap().clone();
    (foreign.labels, foreign.sources) = (Default::default(), [staged.clone()].into());
    fixture.engine.state().containers.insert("foreign".to_owned(), foreign);

    fixture.runtime.remove_volume(VOLUME).await.unwrap();
    assert_eq!(Vec::from_iter(fixture.engine.state().volumes.keys()), [&staged]);
    fixture.engine.state().containers.remove("foreign");
    fixture.runtime.maintain_idle_volumes().await.unwrap();
    assert!(fixture.engine.state().volumes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_volume_ends_when_it_is_unlocked_or_after_an_hour() {
    let (fixture, reports) = (Fixture::with(|_| ()), std::sync::Mutex::new(0));
    let wait = || fixture.runtime.until_volume_is_free(VOLUME, |_| *reports.lock().unwrap() += 1);
    wait().await.unwrap();
    let backup = fixture.runtime.lock_volume(VOLUME).unwrap();
    assert_eq!(wait().await.unwrap_err().code, ErrorCode::Conflict);
    let end = async {
        sleep(Duration::from_mins(59)).await;
        drop(backup);
    };
    tokio::join!(wait(), end).0.unwrap();
    assert_eq!(*reports.lock().unwrap(), 2);
}
