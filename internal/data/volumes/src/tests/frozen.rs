//! Tests backups with a freeze, using a database that writes each row to two volumes.

use super::*;

fn rig() -> Rig {
    let rig = Rig::new();
    rig.disk(OLD).lock().free_bytes = u64::MAX;
    rig
}

fn back_up_both(rig: &Rig, limit: Duration) -> CallResponses<v1::VolumeEvent> {
    rig.start(Verb::FrozenBackup(FrozenBackup::new(vec![NAMES[1].to_owned()], limit).unwrap()), [])
}

/// Returns the archives, and the error that ended them, if any.
async fn archives(mut events: CallResponses<v1::VolumeEvent>) -> (Vec<Vec<u8>>, Option<UserError>) {
    let mut archives = vec![Vec::new()];
    loop {
        match events.next().await.unwrap().map(|event| event.event.unwrap()) {
            Ok(Event::Data(chunk)) => archives.last_mut().unwrap().extend(chunk),
            Ok(Event::NextArchive(_)) => archives.push(Vec::new()),
            Ok(Event::Progress(_)) => {}
            Ok(Event::Done(_)) => return (archives, None),
            Err(error) => return (archives, Some(error)),
        }
    }
}

async fn assert_undisturbed(rig: &Rig) {
    rig.assert_intact_on(OLD).await;
    let disk = rig.disk(OLD).lock();
    assert_eq!((disk.stops, disk.staged), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn both_volumes_are_consistent_after_a_freeze_too_short_for_a_full_copy() {
    for job_ends_in in [Duration::ZERO, Duration::from_secs(60)] {
        let rig = rig();
        rig.disk(OLD).lock().job_ends_in = job_ends_in;
        sleep(Duration::from_secs(30)).await;
        let before = rig.disk(OLD).lock().volumes[NAMES[0]].clone();
        let (archives, error) = archives(back_up_both(&rig, Duration::from_millis(500))).await;
        assert_eq!((archives.len(), error), (2, None));
        assert!(archives[0] == archives[1] && archives[0].starts_with(&before) && archives[0].len() > before.len());
        assert_undisturbed(&rig).await;
    }
}

#[tokio::test(start_paused = true)]
async fn copy_from_the_live_passes_is_never_sent() {
    let rig = rig();
    let (archives, error) = archives(back_up_both(&rig, Duration::from_millis(1))).await;
    assert_eq!((archives, error.unwrap().message.as_str()), (vec![Vec::new()], "late"));
    assert_undisturbed(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn disk_space_must_suffice_for_all_volumes_together() {
    let rig = rig();
    rig.disk(OLD).lock().free_bytes = 2 * rig::FIRST_BYTES as u64;
    assert_eq!(archives(back_up_both(&rig, Duration::from_secs(1))).await.1.unwrap().code, ErrorCode::DiskFull);
    assert_undisturbed(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_or_disconnected_client_never_blocks_a_service() {
    for gone_after in (0..40).map(|step| Duration::from_millis(20 * step)) {
        let rig = rig();
        let unread = back_up_both(&rig, Duration::from_secs(1));
        sleep(gone_after).await;
        drop(unread);
        sleep(Duration::from_secs(1)).await;
        assert_undisturbed(&rig).await;
    }
    let rig = rig();
    let _unread = back_up_both(&rig, Duration::from_secs(1));
    sleep(Duration::from_secs(2)).await;
    rig.assert_intact_on(OLD).await;
    sleep(CLIENT_IDLE_TIMEOUT).await;
    assert_undisturbed(&rig).await;
}
