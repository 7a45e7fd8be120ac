//! This version reads what each release has stored and sent ([`crate::fixtures`]).

use crate::fixtures::{GREETING, ZEROS, all_releases, open_store, read, saved_state, tar};
use agent::agent::StoredTasks;
use agent::node::member::MemberFile;
use common::NodeId;
use common::config::{Blob, ConfigSet};
use common::file_tree::FileTree;
use common::network::map::{MapUpdate, NetworkMap};
use common::node::NodeDescription;
use common::secret::Secret;
use common::service::ServiceSpec;
use common::task::assignment::AssignmentSet;
use common::volume::replication::ReplicationOrder;
use manager::features::backup_files;
use manager::raft::RaftId;
use manager::raft::types::TypeConfig;
use manager_core::state::State;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use proto::v1;
use rmpv::Value;
use runtime::sealing::SecretsKey;
use runtime::{backup_file, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::path::Path;

/// While a cluster is upgraded, managers of two versions apply the same entries.
#[tokio::test(flavor = "multi_thread")]
async fn the_log_in_a_store_leads_to_the_same_state_as_in_its_release() {
    for release in all_releases() {
        let data_dir = tempfile::tempdir().unwrap();
        tar("--extract", &release.join("store.tar.gz"), data_dir.path());

        let (store, writer) = open_store(data_dir.path());
        let state = manager::raft::recovery::read_state(store, None).await;
        writer.stop().await.unwrap();

        assert_has_state_of(&release, &state.unwrap());
    }
}

/// A manager that overlooked the identity of its store would start again as a new member.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_snapshot_keeps_its_state_and_its_identity() {
    for release in all_releases() {
        let data_dir = tempfile::tempdir().unwrap();
        let archive = release.join("compacted-store.tar.gz");
        tar("--extract", &archive, data_dir.path());

        let (store, writer) = open_store(data_dir.path());
        let id = RaftId::of_store(&store, NodeId(1)).await;
        let state = manager::raft::recovery::read_state(store, None).await;
        writer.stop().await.unwrap();

        let recorded_id = String::from_utf8(read(&release, "store-id.txt")).unwrap();
        assert_eq!(id.unwrap().store.to_string(), recorded_id);
        assert_has_state_of(&release, &state.unwrap());
    }
}

#[test]
fn backups_are_read_without_a_loss() {
    let passphrase = Secret::new(ZEROS.to_vec());

    for release in all_releases() {
        for name in ["plain.backup", "encrypted.backup"] {
            let state = backup_file::unpack(&read(&release, name), Some(&passphrase)).unwrap();
            assert_has_state_of(&release, &backup_files::decode(&state).unwrap());
        }
    }
}

#[test]
fn secrets_are_decrypted() {
    let key = SecretsKey::new(&Secret::new(ZEROS.to_vec())).unwrap();

    for release in all_releases() {
        let sealed = Blob::from(read(&release, "greeting.sealed"));
        let content = key.unseal(&"greeting".parse().unwrap(), &sealed).unwrap();
        assert_eq!(*content, GREETING.as_bytes());
    }
}

#[test]
fn files_that_a_deployment_has_sent_along_are_read() {
    for release in all_releases() {
        let file = read(&release, "files.tree");
        let tree: FileTree = codec::decode(&file).unwrap();
        assert_contains(&to_value(&tree), &codec::decode(&file).unwrap(), "tree");
    }
}

#[test]
fn a_node_reads_what_it_needs_to_start_without_a_leader() {
    for release in all_releases() {
        let member = MemberFile::at(release.join("member.json")).load().unwrap();
        assert_eq!(member.unwrap().name, "rasp1");

        let tasks: StoredTasks = serde_json::from_slice(&read(&release, "tasks.json")).unwrap();
        assert!(!tasks.assignments.is_empty());

        let map: NetworkMap = serde_json::from_slice(&read(&release, "network.json")).unwrap();
        assert!(!map.services.is_empty());
    }
}

#[test]
fn messages_are_accepted() {
    for release in all_releases() {
        let folder = &release.join("messages");

        accept::<v1::ServiceSpec, ServiceSpec>(folder, "services");
        accept::<v1::NodeDescription, NodeDescription>(folder, "nodes");
        accept::<v1::Assignments, AssignmentSet>(folder, "assignments");
        accept::<v1::Configs, ConfigSet>(folder, "configs");
        accept::<v1::MapUpdate, MapUpdate>(folder, "maps");
        accept::<v1::ReplicationOrders, Vec<ReplicationOrder>>(folder, "replications");

        accept_from_raft::<AppendEntriesRequest<TypeConfig>>(folder, "raft-append");
        accept_from_raft::<VoteRequest<TypeConfig>>(folder, "raft-vote");
    }
}

/// Decodes and validates each protobuf message in a file.
fn accept<Message, Valid>(folder: &Path, name: &str)
where
    Message: prost::Message + Default,
    Valid: TryFrom<Message, Error: Debug>,
{
    let file = read(folder, name);
    let mut rest = file.as_slice();

    while !rest.is_empty() {
        let message = Message::decode_length_delimited(&mut rest).expect(name);
        Valid::try_from(message).expect(name);
    }
}

/// These are openraft's own types, so an update of that crate can change them.
fn accept_from_raft<Message: Serialize + DeserializeOwned>(folder: &Path, name: &str) {
    let file = read(folder, name);
    let message: Message = codec::decode(&file).expect(name);

    assert_contains(
        &to_value(&message),
        &codec::decode(&file).expect(name),
        name,
    );
}

fn assert_has_state_of(release: &Path, state: &State) {
    assert_contains(&to_value(state.tables()), &saved_state(release), "state");
}

fn to_value(value: &impl Serialize) -> Value {
    let encoded = codec::encode(value).expect("it can be encoded");
    codec::decode(&encoded).expect("it was just encoded")
}

/// Asserts that the values are equal, except that `new` may have more fields.
fn assert_contains(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Map(new), Value::Map(old)) => {
            for (key, old) in old {
                let path = format!("{path}/{key}");
                let Some((_, new)) = new.iter().find(|(it, _)| it == key) else {
                    panic!("{path} is lost");
                };
                assert_contains(new, old, &path);
            }
        }
        (Value::Array(new), Value::Array(old)) => {
            assert_eq!(new.len(), old.len(), "the length of {path}");

            for (index, (new, old)) in new.iter().zip(old).enumerate() {
                assert_contains(new, old, &format!("{path}/{index}"));
            }
        }
        _ => assert_eq!(new, old, "{path}"),
    }
}
