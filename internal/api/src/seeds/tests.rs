//! Tests which seeds reach a volume.

use jaco_state::Store;
use jaco_testkit::{cluster_store, deployment_name};
use jaco_types::{NodeId, VolumeCopy};

use super::*;

fn blob(number: u8) -> BlobId {
    BlobId::of([number; 32], 1)
}

#[test]
fn other_files_than_the_last_ones_need_a_choice_and_a_declined_one_is_remembered() {
    let written = Written { active: Some(blob(1)), unpacked: Some(blob(1)), declined: Some(blob(2)) };
    let (merge, keep) = (Some(SeedChoice::Merge), Some(SeedChoice::Keep));
    let verdicts = |sent| [None, merge, keep].map(|choice| written.judge(&blob(sent), choice));
    assert_eq!(verdicts(1), [Verdict::Seed; 3]);
    assert_eq!(verdicts(2), [Verdict::Keep, Verdict::Seed, Verdict::Keep]);
    assert_eq!(verdicts(3), [Verdict::Ask, Verdict::Seed, Verdict::Keep]);
}

#[test]
fn keeping_cancels_a_merge_that_the_node_has_not_made_yet() {
    let written = Written { active: Some(blob(1)), unpacked: Some(blob(2)), declined: None };
    assert_eq!([1, 2, 3].map(|sent| written.judge(&blob(sent), Some(SeedChoice::Keep))), [Verdict::CancelMerge; 3]);
    assert_eq!([1, 2].map(|sent| written.judge(&blob(sent), None)), [Verdict::Seed, Verdict::Ask]);
}

#[test]
fn the_record_guards_the_volume_of_a_deleted_deployment() {
    let (cluster, shop) = (cluster_store(&["a"]), deployment_name("shop"));
    let written = || Written::of(&cluster.store.view(), &shop, &Existing::default(), "./data").unwrap();
    let copy = VolumeCopy::new("jaco_shop_data-c2bbd0".to_owned(), NodeId(1), shop.clone(), "./data".to_owned());
    let put = |copy: VolumeCopy| cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
    put(copy.clone());
    assert!(written().is_none(), "no container has run on it");
    for is_older in [false, true] {
        put(VolumeCopy { is_written: true, is_older, seed: Some(blob(1)), ..copy.clone() });
        assert_eq!([1, 2].map(|sent| written().unwrap().judge(&blob(sent), None)), [Verdict::Seed, Verdict::Ask]);
    }
}

#[test]
fn the_question_names_the_first_files() {
    let files = Vec::from_iter((1..=7).map(|number| format!("f{number}")));
    assert!(
        question("./d", Some(&files)).contains("last (f1, f2, f3, f4, f5 and 2 more); apply with `--merge-files ./d`")
    );
    assert!(question("./d", Some(&files[..1])).contains("last (f1);"));
}
