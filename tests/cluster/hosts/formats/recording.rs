//! Records the fixtures of a release: runs a cluster, and keeps its files without their keys.

use crate::fixtures::{GREETING, ZEROS, open_store, tar};
use anyhow::{Context as _, Result, bail};
use common::IdGen;
use common::config::{ConfigContent, ConfigKind};
use common::network::map::NetworkMap;
use common::secret::Secret;
use futures_util::stream;
use manager::features::backup_files;
use manager::raft::RaftId;
use manager::raft::log_store::LogStore;
use manager::raft::recovery::read_state;
use manager::raft::snapshot_store::SnapshotStore;
use manager::raft::state_machine::StateMachine;
use manager::raft::types::{Entry, TypeConfig, Vote};
use manager::store::Store;
use manager_core::leader::{AgentCommand, Hello, Input, Leader, Output, SessionId};
use manager_core::state::State;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder as _};
use proto::v1;
use rmpv::Value;
use runtime::autolock::KeyFiles;
use runtime::sealing::SecretsKey;
use runtime::{backup_file, codec};
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use tests::cluster::{WAIT_LIMIT, boot, form};
use tests::hosts::{Lab, Signal};

/// Keys and passwords are stored as lists of numbers, and none in this cluster is shorter.
const KEY_BYTES_MIN: usize = 8;

pub(super) fn record(release: &Path) {
    // After a failure, no half of the files is left.
    let parent = release.parent().expect("it is a folder of the repository");
    let folder = tempfile::tempdir_in(parent).expect("the repository is writable");

    record_in(folder.path());
    fs::rename(folder.keep(), release).expect("the repository is writable");
}

fn record_in(release: &Path) {
    let lab = &boot("formats", 2);
    form(lab, 1);
    use_cluster(lab);

    let manager = lab.host(1);
    let layout = super::layout_of_backups(lab);
    fs::write(release.join("restic.txt"), layout).expect("the folder is writable");
    manager.kill_daemon(Signal::SIGKILL);

    let shared = lab.folder().display().to_string();
    let copy_files = format!(
        "cp -a /var/lib/skep {shared}/data-dir
        tar -czf {shared}/standby.tar.gz /var/lib/skep/copies /var/lib/docker/.skep-copies"
    );
    manager.shell(&copy_files).ok();

    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    let written = runtime.block_on(write_fixtures(&lab.folder(), release));
    written.expect("the fixtures can be written");
}

/// Gives the cluster a past. In the end, the volume is on rasp2, and its standby on rasp1.
fn use_cluster(lab: &Lab) {
    let manager = lab.host(1);
    manager.write_file("/root/shop.yml", include_bytes!("shop.yml"));
    manager.write_file("/root/greeting", GREETING.as_bytes());

    let commands = [
        "skep node update --availability pause --label-add disk=ssd rasp2",
        "VERSION=1 skep stack deploy -q -c /root/shop.yml shop",
        "skep node update --availability active rasp2",
        "skep cp /root/greeting shop_db:/data/greeting",
        "skep volume mv shop_data rasp2",
        &super::backup_script(lab),
        "VERSION=2 skep stack deploy -q -c /root/shop.yml shop",
        "skep cron run shop_report",
        &format!("skep address add {}", manager.address_beside(200)),
        "skep alert add webhook http://127.0.0.1:9/alerts",
    ];
    for command in commands {
        manager.shell(command).ok();
    }

    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        manager
            .shell("skep snapshot ls | grep ' standby  *rasp1 .* ancestor'")
            .is_ok()
    });
}

async fn write_fixtures(copied: &Path, release: &Path) -> Result<()> {
    fs::create_dir_all(release.join("messages"))?;

    for path in [
        "standby.tar.gz",
        "data-dir/member.json",
        "data-dir/offline/tasks.json",
    ] {
        let name = Path::new(path).file_name().context(path)?;
        fs::write(release.join(name), fs::read(copied.join(path))?)?;
    }

    let (vote, entries) = read_log_without_keys(&copied.join("data-dir")).await?;
    let state = write_store(release, vote, &entries).await?;
    write_compacted_store(release, vote, &entries).await?;

    write_backups(release, &state)?;
    write_secret(release)?;
    write_file_tree(release)?;
    write_raft_messages(release, vote, entries)?;
    write_protobuf_messages(release, &state)
}

async fn read_log_without_keys(data_dir: &Path) -> Result<(Vote, Vec<Entry>)> {
    let (store, writer) = Store::open(data_dir, &KeyFiles::open(data_dir))?;
    let mut reader = LogStore::open(store)?.get_log_reader().await;
    let vote = reader.read_vote().await?.context("there is no vote")?;
    let mut entries = reader.try_get_log_entries(0..).await?;
    writer.stop().await?;

    for entry in &mut entries {
        if let EntryPayload::Normal(command) = &mut entry.payload {
            let mut batches: Value = codec::decode(command.bytes())?;
            erase_keys(&mut batches);
            *command = codec::encode(&batches)?.into();
        }
    }
    Ok((vote, entries))
}

/// Replaces all binary data by zeros, and not only known fields, so that no new key is missed.
fn erase_keys(value: &mut Value) {
    let is_byte = |item: &Value| item.as_u64().is_some_and(|it| u8::try_from(it).is_ok());

    match value {
        Value::Binary(bytes) => bytes.fill(0),
        Value::Array(items) if items.len() >= KEY_BYTES_MIN && items.iter().all(is_byte) => {
            items.fill(Value::from(0));
        }
        Value::Array(items) => items.iter_mut().for_each(erase_keys),
        Value::Map(fields) => fields.iter_mut().for_each(|(_, it)| erase_keys(it)),
        _ => {}
    }
}

/// Returns the state to which the entries lead.
async fn write_store(release: &Path, vote: Vote, entries: &[Entry]) -> Result<State> {
    let data_dir = tempfile::tempdir()?;
    let (store, writer) = open_store(data_dir.path());

    let mut log = LogStore::open(store.clone())?;
    log.save_vote(&vote).await?;
    log.blocking_append(entries.to_vec()).await?;
    drop(log);

    let state = read_state(store, None).await?;
    writer.stop().await?;

    tar("--create", &release.join("store.tar.gz"), data_dir.path());
    Ok(state)
}

/// Writes the store as it is after some thousand entries: a snapshot has replaced the log.
async fn write_compacted_store(release: &Path, vote: Vote, entries: &[Entry]) -> Result<()> {
    let data_dir = tempfile::tempdir()?;
    let (store, writer) = open_store(data_dir.path());
    let last = entries.last().context("the log is empty")?.log_id;

    let id = RaftId::of_store(&store, vote.leader_id.node_id.node).await?;
    fs::write(release.join("store-id.txt"), id.store.to_string())?;

    let mut log = LogStore::open(store.clone())?;
    log.save_vote(&vote).await?;
    log.blocking_append(entries.to_vec()).await?;

    let mut machine = StateMachine::open(SnapshotStore::open(store)?)?;
    let without_responders = entries.iter().map(|it| Ok((it.clone(), None)));
    machine.apply(stream::iter(without_responders)).await?;
    machine.build_snapshot().await?;
    log.purge(last).await?;

    drop((log, machine));
    writer.stop().await?;

    let archive = release.join("compacted-store.tar.gz");
    tar("--create", &archive, data_dir.path());
    Ok(())
}

fn write_backups(release: &Path, state: &State) -> Result<()> {
    let state = backup_files::encode(state)?;
    let plain = backup_file::pack(&state, None)?;
    let encrypted = backup_file::pack(&state, Some(&Secret::new(ZEROS.to_vec())))?;

    fs::write(release.join("plain.backup"), plain)?;
    fs::write(release.join("encrypted.backup"), encrypted)?;
    Ok(())
}

fn write_secret(release: &Path) -> Result<()> {
    let key = SecretsKey::new(&Secret::new(ZEROS.to_vec()))?;
    let content = key.content(
        ConfigKind::Secret,
        &"greeting".parse()?,
        GREETING.as_bytes(),
    )?;
    let ConfigContent::Secret(sealed) = content else {
        bail!("the secret is not encrypted");
    };

    Ok(fs::write(release.join("greeting.sealed"), sealed.bytes())?)
}

/// In the state, the files that a deployment has sent along are zeros, like all binary data.
fn write_file_tree(release: &Path) -> Result<()> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("greeting"), GREETING)?;
    std::os::unix::fs::symlink("greeting", folder.path().join("link"))?;

    let tree = runtime::file_tree::read(folder.path(), usize::MAX)?;
    Ok(fs::write(
        release.join("files.tree"),
        codec::encode(&tree)?,
    )?)
}

fn write_raft_messages(release: &Path, vote: Vote, mut entries: Vec<Entry>) -> Result<()> {
    // A log begins with one entry of each kind.
    entries.truncate(3);
    let last = entries.last().map(|it| it.log_id);

    let append = AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: None,
        entries,
        leader_commit: last,
    };
    fs::write(
        release.join("messages/raft-append"),
        codec::encode(&append)?,
    )?;

    let request = VoteRequest::<TypeConfig>::new(vote, last);
    fs::write(release.join("messages/raft-vote"), codec::encode(&request)?)?;
    Ok(())
}

fn write_protobuf_messages(release: &Path, state: &State) -> Result<()> {
    for service in state.active_services() {
        append(release, "services", &v1::ServiceSpec::from(&service.spec))?;
    }
    for node in state.nodes() {
        append(
            release,
            "nodes",
            &v1::NodeDescription::from(&node.description),
        )?;
    }

    let mut map = NetworkMap::default();
    for command in commands_of_leader(state) {
        match command {
            AgentCommand::Assignments(set) => {
                append(release, "assignments", &v1::Assignments::from(&set))?;
            }
            AgentCommand::Configs(set) => append(release, "configs", &v1::Configs::from(&set))?,
            AgentCommand::Replications(orders) => {
                let orders = v1::ReplicationOrders::from(orders.as_slice());
                append(release, "replications", &orders)?;
            }
            AgentCommand::NetworkMap(update) => {
                map.update(update.clone());
                append(release, "maps", &v1::MapUpdate::from(&update))?;
            }
            _ => {}
        }
    }

    // The node's own file has the real keys.
    Ok(fs::write(
        release.join("network.json"),
        serde_json::to_vec(&map)?,
    )?)
}

/// Returns what a leader with this state sends to its nodes when they connect.
fn commands_of_leader(state: &State) -> Vec<AgentCommand> {
    let now = state.clock();
    let own = state.node_named("rasp1").expect("it is the manager").id;
    let mut leader = Leader::new(own, Arc::new(state.clone()), IdGen::from_seed(1), None, now);

    let mut outputs = Vec::new();
    for node in state.nodes() {
        let hello = Hello {
            digests: Default::default(),
            milestone: state.last_milestone(),
            description: node.description.clone(),
            images: None,
            volumes: None,
            kind: node.kind,
            address: node.address,
        };
        let opened = Input::SessionOpened {
            session: SessionId(node.id.0),
            node: node.id,
            hello: Box::new(hello),
        };
        outputs.extend(leader.handle(opened, now));
    }
    outputs.extend(leader.plan_and_send(now).0);

    let command = |output| match output {
        Output::Send { message, .. } => Some(message),
        _ => None,
    };
    outputs.into_iter().filter_map(command).collect()
}

fn append(release: &Path, name: &str, message: &impl prost::Message) -> Result<()> {
    let path = release.join("messages").join(name);
    let mut file = fs::File::options().create(true).append(true).open(path)?;

    Ok(file.write_all(&message.encode_length_delimited_to_vec())?)
}
