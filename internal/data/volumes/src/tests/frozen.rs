//! Tests backups with a freeze, using a database that writes each row to two volumes.

use super::*;

fn rig() -> Rig {
    let rig = Rig::new();
    rig.disk(OLD).lock().free_bytes = u64::MAX;
    rig
}

fn of_both(rig: &Rig, limit: Duration) -> Answers<v1::VolumeEvent> {
    rig.start(Verb::FrozenBackup(FrozenBackup::new(vec![NAMES[1].to_owned()], limit).unwrap()), [])
}

/// Returns the archives, and the error that ended them, if any.
async fn archives(mut events: Answers<v1::VolumeEvent>) -> (Vec<Vec<u8>>, Option<UserError>) {
    let mut archives = vec![Vec::new()];
    loop {
        match events.next().await.unwrap().map(|event| event.event.unwrap()) {
            Ok(Event::Data(piece)) => archives.last_mut().unwrap().extend(piece),
            Ok(Event::NextArchive(_)) => archives.push(Vec::new()),
            Ok(Event::Progress(_)) => {}
            Ok(Event::Done(_)) => return (archives, None),
            Err(error) => return (archives, Some(error)),
        }
    }
}

async fn assert_undisturbed(rig: &Rig) {
    rig.assert_whole_on(OLD).await;
    let disk = rig.disk(OLD).lock();
    assert_eq!((disk.stops, disk.staged), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn both_volumes_are_of_one_moment_after_a_freeze_that_a_whole_copy_would_pass() {
    for job_ends_in in [Duration::ZERO, Duration::from_secs(60)] {
        let rig = rig();
        rig.disk(OLD).lock().job_ends_in = job_ends_in;
        sleep(Duration::from_secs(30)).await;
        let before = rig.disk(OLD).lock().volumes[NAMES[0]].clone();
        let (archives, error) = archives(of_both(&rig, Duration::from_millis(500))).await;
        assert_eq!((archives.len(), error), (2, None));
        assert!(archives[0] == archives[1] && archives[0].starts_with(&before) && archives[0].len() > before.len());
        assert_undisturbed(&rig).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_the_live_rounds_is_never_sent() {
    let rig = rig();
    let (archives, error) = archives(of_both(&rig, Duration::from_millis(1))).await;
    assert_eq!((archives, error.unwrap().message.as_str()), (vec![Vec::new()], "late"));
    assert_undisturbed(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn the_room_must_suffice_for_all_volumes_together() {
    let rig = rig();
    rig.disk(OLD).lock().free_bytes = 2 * rig::FIRST_BYTES as u64;
    assert_eq!(archives(of_both(&rig, Duration::from_secs(1))).await.1.unwrap().code, ErrorCode::DiskFull);
    assert_undisturbed(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_takes_nothing_or_goes_away_at_any_time_holds_up_no_service() {
    for gone_after in (0..40).map(|step| Duration::from_millis(20 * step)) {
        let rig = rig();
        let unread = of_both(&rig, Duration::from_secs(1));
        sleep(gone_after).await;
        drop(unread);
        sleep(Duration::from_secs(1)).await;
        assert_undisturbed(&rig).await;
    }
    let rig = rig();
    let _unread = of_both(&rig, Duration::from_secs(1));
    sleep(Duration::from_secs(2)).await;
    rig.assert_whole_on(OLD).await;
    sleep(SILENCE_LIMIT).await;
    assert_undisturbed(&rig).await;
}
