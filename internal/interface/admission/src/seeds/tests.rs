//! Tests which seeds are written to a volume.

use jaco_state::Store;
use jaco_testkit::{cluster_store, deployment_name};
use jaco_types::{NodeId, VolumeCopy};

use super::*;

fn blob(number: u8) -> BlobId {
    BlobId::of([number; 32], 1)
}

const MERGE: Option<SeedChoice> = Some(SeedChoice::Merge);
const KEEP: Option<SeedChoice> = Some(SeedChoice::Keep);

fn reseed(seed: u8, choice: Option<SeedChoice>, declined: Option<u8>) -> Option<Reseed> {
    Some(Reseed { seed: Some(blob(seed)), choice, declined: declined.map(blob) })
}

fn written(active: Option<Reseed>, unpacked: u8) -> SeededVolume {
    SeededVolume { active: active.unwrap_or_default(), unpacked: Some(blob(unpacked)), is_written: true }
}

#[test]
fn changed_files_require_a_choice_and_a_declined_merge_is_remembered() {
    let known = written(reseed(1, None, Some(2)), 1);
    let decisions = |sent| [None, MERGE, KEEP].map(|choice| known.decide(&blob(sent), choice));
    assert_eq!(decisions(1), [(); 3].map(|()| reseed(1, None, Some(2))));
    assert_eq!(decisions(2), [reseed(1, None, Some(2)), reseed(2, MERGE, None), reseed(1, None, Some(2))]);
    assert_eq!(decisions(3), [None, reseed(3, MERGE, None), reseed(1, None, Some(3))]);
}

#[test]
fn a_pending_merge_stays_pending_until_it_is_canceled() {
    let due = written(reseed(2, MERGE, None), 1);
    assert_eq!([1, 2].map(|sent| due.decide(&blob(sent), None)), [None, reseed(2, MERGE, None)]);
    let canceled = written(due.decide(&blob(2), KEEP), 1);
    assert_eq!(canceled.decide(&blob(2), None), reseed(2, KEEP, Some(2)));
    assert_eq!(canceled.decide(&blob(2), MERGE), reseed(2, MERGE, None));
}

#[test]
fn declined_files_still_seed_new_volumes_unless_an_old_node_would_merge_them() {
    let kept = written(None, 1).decide(&blob(2), KEEP);
    assert_eq!(kept, reseed(2, KEEP, Some(2)));
    assert_eq!(without_choice(kept.unwrap()), Reseed { declined: Some(blob(2)), ..Reseed::default() });
}

#[test]
fn a_volume_that_was_never_mounted_follows_the_project_files() {
    let known = SeededVolume { active: reseed(1, None, None).unwrap(), ..SeededVolume::default() };
    assert_eq!([1, 2].map(|sent| known.decide(&blob(sent), None)), [reseed(1, None, None), reseed(2, MERGE, None)]);
}

#[test]
fn the_volume_record_protects_the_volume_of_a_deleted_deployment() {
    let cluster = cluster_store(&["a"]);
    let shop = deployment_name("shop");
    let known = || SeededVolume::of(&cluster.store.view(), &shop, &ExistingVolumes::default(), "./data").unwrap();
    let copy = VolumeCopy::new("jaco_shop_data-c2bbd0".to_owned(), NodeId(1), shop.clone(), "./data".to_owned());
    let put = |copy: VolumeCopy| cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
    put(copy.clone());
    assert!(known().is_none(), "no container has run on it");
    for state in [jaco_types::CopyState::Valid, jaco_types::CopyState::Outdated] {
        put(VolumeCopy { is_written: true, state, seed: Some(blob(1)), ..copy.clone() });
        assert_eq!([1, 2].map(|sent| known().unwrap().decide(&blob(sent), None)), [reseed(1, None, None), None]);
    }
}

#[test]
fn the_choice_message_lists_the_first_changed_files() {
    let files = Vec::from_iter((1..=7).map(|number| format!("f{number}")));
    assert!(
        choice_message("./d", Some(&files))
            .contains("Changed files in ./d: f1, f2, f3, f4, f5 and 2 more. Apply with `--merge-files ./d`")
    );
    assert!(choice_message("./d", Some(&files[..1])).contains("volume. Changed files in ./d: f1. Apply"));
}

/// A seeded volume and its deployment after a sequence of commands.
#[derive(Clone, Default)]
struct History {
    /// The last revision is the active one. Empty after a delete.
    revisions: Vec<Reseed>,
    /// The archives that were extracted into the volume, with the current one last.
    unpacked: Vec<BlobId>,
    /// The archive that `--merge-files` or a rollback last requested.
    requested: Option<BlobId>,
    commands: String,
}

impl History {
    fn apply(mut self, sent: u8, choice: Option<SeedChoice>) -> Self {
        let active = self.revisions.last().cloned().unwrap_or_default();
        let unpacked = self.unpacked.last().cloned();
        let known = SeededVolume { active, is_written: unpacked.is_some(), unpacked };
        self.revisions.extend(known.decide(&blob(sent), choice));
        if choice.is_some() {
            self.requested = (choice == MERGE).then(|| blob(sent));
        }
        self.commands += &format!("apply {sent} {choice:?}; ");
        self
    }

    /// Simulates a container that starts and writes. Its node merges in the same way as the runtime's `next_write`.
    fn start(mut self, merges: &mut u32) -> Self {
        self.commands += "start; ";
        let Some(Reseed { seed: Some(seed), choice, .. }) = self.revisions.last().cloned() else { return self };
        let may_merge = choice.map_or(self.unpacked.contains(&seed), |choice| choice == SeedChoice::Merge);
        if self.unpacked.is_empty() {
            self.unpacked.push(seed);
        } else if may_merge && self.unpacked.last() != Some(&seed) {
            assert_eq!(self.requested.as_ref(), Some(&seed), "{}", self.commands);
            self.unpacked.push(seed);
            *merges += 1;
        }
        self
    }

    fn try_all(&self, commands_left: u32, merges: &mut u32) {
        let Some(left) = commands_left.checked_sub(1) else { return };
        for (sent, choice) in [1, 2].into_iter().flat_map(|sent| [None, MERGE, KEEP].map(|choice| (sent, choice))) {
            self.clone().apply(sent, choice).try_all(left, merges);
        }
        self.clone().start(merges).try_all(left, merges);
        let commands = format!("{}delete; ", self.commands);
        History { unpacked: self.unpacked.clone(), commands, ..History::default() }.try_all(left, merges);
        if let [.., before, _] = &self.revisions[..] {
            let mut back = History { requested: before.seed.clone(), ..self.clone() };
            back.revisions.push(before.clone());
            back.commands += "rollback; ";
            back.try_all(left, merges);
        }
    }
}

#[test]
fn no_sequence_of_six_commands_merges_files_without_a_request() {
    let mut merges = 0;
    History::default().try_all(6, &mut merges);
    assert!(merges > 0);
}
