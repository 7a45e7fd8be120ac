//! Images that this node is sending or receiving. Nodes that need the same image at the same time
//! form a chain, so that each node sends it only once.

use bytes::Bytes;
use proto::v1::ImagePeer;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

/// The start of an archive is kept in memory, so a node can join until this much was sent.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// How many pieces are queued for one node, in addition to the kept ones.
const QUEUED_MAX: usize = 4;
/// A node that accepts nothing for so long is disconnected. Its engine may have to wait for a slow
/// disk.
const SEND_LIMIT: Duration = Duration::from_secs(60);

/// Identifies the archive of a transfer. The same archive always has the same key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TransferKey {
    /// The image's ID on the first source.
    pub(super) image: String,
    pub(super) skipped_layers: u32,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Transfers(Arc<Mutex<BTreeMap<TransferKey, Weak<Transfer>>>>);

/// One archive on its way to other nodes. Dropping it disconnects them.
#[derive(Debug, Default)]
pub(super) struct Transfer(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    kept: Vec<Bytes>,
    kept_bytes: usize,
    /// Whether more was sent than is kept, so that no further node can join.
    is_too_late: bool,
    receivers: Vec<Receiver>,
}

#[derive(Debug)]
struct Receiver {
    peer: Option<ImagePeer>,
    pieces: mpsc::Sender<Piece>,
}

/// A piece of the archive, or why no more follow.
pub(super) type Piece = Result<Bytes, Status>;

#[derive(Debug)]
pub(super) enum Joined {
    Pieces(mpsc::Receiver<Piece>),
    /// This node already sends the image to another one, which can pass it on.
    Referral(ImagePeer),
    TooLate,
}

impl Transfers {
    /// Registers a transfer, so that other nodes can join it.
    pub(super) fn begin(&self, key: TransferKey) -> Arc<Transfer> {
        let transfer = Arc::new(Transfer::default());

        let mut running = lock(&self.0);
        running.retain(|_, it| it.strong_count() > 0);
        running.insert(key, Arc::downgrade(&transfer));
        transfer
    }

    pub(super) fn find(&self, key: &TransferKey) -> Option<Arc<Transfer>> {
        lock(&self.0).get(key)?.upgrade()
    }
}

impl Transfer {
    /// Adds a receiver, unless another one can pass on the image to it.
    pub(super) fn join(&self, peer: Option<ImagePeer>, direct: bool) -> Joined {
        let mut state = lock(&self.0);
        if state.is_too_late {
            return Joined::TooLate;
        }

        state.receivers.retain(|it| !it.pieces.is_closed());
        let next = state.receivers.iter().find_map(|it| it.peer.clone());
        if !direct
            && let Some(next) = next
            && Some(&next) != peer.as_ref()
        {
            return Joined::Referral(next);
        }

        let (pieces, receiver) = mpsc::channel(state.kept.len() + QUEUED_MAX);
        for piece in &state.kept {
            // The queue is long enough.
            drop(pieces.try_send(Ok(piece.clone())));
        }
        state.receivers.push(Receiver { peer, pieces });
        Joined::Pieces(receiver)
    }

    /// Waits until all receivers have accepted the piece. Returns their number.
    pub(super) async fn send(&self, piece: &Bytes) -> usize {
        let receivers = {
            let mut state = lock(&self.0);
            state.keep(piece);
            state.queues()
        };
        self.send_to(receivers, &Ok(piece.clone())).await
    }

    /// Tells all receivers why the archive is incomplete.
    pub(super) async fn fail(&self, reason: Status) {
        let receivers = lock(&self.0).queues();
        self.send_to(receivers, &Err(reason)).await;
    }

    pub(super) fn has_receivers(&self) -> bool {
        lock(&self.0)
            .receivers
            .iter()
            .any(|it| !it.pieces.is_closed())
    }

    /// Returns how many receivers have accepted the piece, and disconnects the others.
    async fn send_to(&self, receivers: Vec<mpsc::Sender<Piece>>, piece: &Piece) -> usize {
        let mut accepted = 0;
        for receiver in receivers {
            match tokio::time::timeout(SEND_LIMIT, receiver.send(piece.clone())).await {
                Ok(Ok(())) => accepted += 1,
                Ok(Err(_)) | Err(_) => {
                    lock(&self.0)
                        .receivers
                        .retain(|it| !it.pieces.same_channel(&receiver));
                }
            }
        }
        accepted
    }
}

impl State {
    fn queues(&self) -> Vec<mpsc::Sender<Piece>> {
        self.receivers.iter().map(|it| it.pieces.clone()).collect()
    }

    fn keep(&mut self, piece: &Bytes) {
        self.kept_bytes += piece.len();
        self.is_too_late |= self.kept_bytes > KEPT_BYTES_MAX;

        if self.is_too_late {
            self.kept = Vec::new();
        } else {
            self.kept.push(piece.clone());
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each change is complete, so the value is valid even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn peer(node: u64) -> Option<ImagePeer> {
        Some(ImagePeer {
            node,
            ..ImagePeer::default()
        })
    }

    #[tokio::test]
    async fn receivers_form_a_chain() {
        let transfer = Transfer::default();
        assert_eq!(transfer.send(&Bytes::from_static(b"a")).await, 0);
        let Joined::Pieces(mut first) = transfer.join(peer(1), false) else {
            panic!()
        };
        let Joined::Referral(next) = transfer.join(peer(2), false) else {
            panic!()
        };
        assert_eq!(next.node, 1);
        let Joined::Pieces(mut second) = transfer.join(peer(2), true) else {
            panic!()
        };
        assert_eq!(transfer.send(&Bytes::from_static(b"b")).await, 2);
        for receiver in [&mut first, &mut second] {
            assert_eq!(receiver.recv().await.unwrap().unwrap(), "a");
            assert_eq!(receiver.recv().await.unwrap().unwrap(), "b");
        }
        drop((first, second));
        assert_eq!(transfer.send(&Bytes::from_static(b"c")).await, 0);
        assert_matches!(transfer.join(peer(3), false), Joined::Pieces(_));
    }

    #[tokio::test]
    async fn nobody_joins_late() {
        let transfer = Transfer::default();
        transfer.send(&vec![0; KEPT_BYTES_MAX + 1].into()).await;
        assert_matches!(transfer.join(None, true), Joined::TooLate);
    }
}
