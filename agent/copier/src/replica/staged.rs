//! For a backup, each volume of a group has a replica of its own, on the volume's disk.
//! Their commits are not one atomic step, so they are of no use after a crash.

use super::error::ReplicaError;
use super::{Replica, inventory, report_failure};
use crate::format::FormatError;
use crate::format::connection::Connection;
use crate::format::entry::ObjectId;
use crate::format::messages::{Reply, Request};
use std::io::{Read, Write};

impl Replica {
    /// Receives one point after [`Sender::stage`](crate::Sender::stage). The replicas must be new,
    /// and in the order of the volumes.
    pub fn receive_staged(
        mut replicas: Vec<Replica>,
        stream: impl Read + Write,
    ) -> Result<(), ReplicaError> {
        let mut connection = Connection::open(stream)?;

        let result = serve(&mut replicas, &mut connection);
        if let Err(error) = &result {
            drop(report_failure(&mut connection, error));
        }
        result
    }
}

fn serve(
    replicas: &mut [Replica],
    connection: &mut Connection<impl Read + Write>,
) -> Result<(), ReplicaError> {
    let (Request::Hello(hasher), Some(first)) = (connection.receive()?, replicas.first()) else {
        return Err(FormatError::UnexpectedMessage.into());
    };
    inventory::send(&first.store, &hasher, connection)?;

    loop {
        match connection.receive()? {
            Request::Hello(_) => return Err(FormatError::UnexpectedMessage.into()),
            Request::Block {
                object,
                index,
                data,
            } => owner(replicas, object)?
                .store
                .write_block(object, index, data)?,
            Request::Truncate { object, blocks } => {
                owner(replicas, object)?.store.truncate(object, blocks)?
            }
            Request::Commit {
                time_ms,
                size_bytes,
                lineages: _,
                roots,
            } => {
                let mut point = None;
                for (replica, root) in replicas.iter_mut().zip(roots) {
                    point = Some(replica.commit(time_ms, size_bytes, Vec::new(), vec![root])?);
                }

                let point = point.ok_or(FormatError::UnexpectedMessage)?;
                connection.send(&Reply::Committed(point))?;
                return Ok(connection.flush()?);
            }
        }
    }
}

fn owner(replicas: &mut [Replica], object: ObjectId) -> Result<&mut Replica, FormatError> {
    replicas.get_mut(object.volume()).ok_or(FormatError::Block)
}
