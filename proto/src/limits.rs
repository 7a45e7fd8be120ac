//! Size limits for messages of agents. Agents keep to them, and managers enforce them.

use crate::v1;
use prost::Message;

pub const AGENT_MESSAGE_BYTES_MAX: usize = 512 << 10;
/// The size of the data in one `TaskFrame`.
pub const TASK_DATA_BYTES_MAX: usize = 64 << 10;
/// The number of frames with data that a client may send before the node has consumed the first.
pub const TASK_FRAMES_AHEAD_MAX: usize = 4;
/// The size of the list of a node's images, and of that of its volumes. One message has both.
const LIST_BYTES_MAX: usize = 240 << 10;
const LIST_ITEMS_MAX: usize = 4_096;
/// Texts and the properties of nodes are short, because they reach the Raft log.
const TEXT_BYTES_MAX: usize = 1_024;
const PROPERTY_BYTES_MAX: usize = 4 << 10;
const DESCRIPTION_BYTES_MAX: usize = 24 << 10;

pub fn size(message: &impl Message) -> usize {
    message.encoded_len()
}

/// Truncates a text that is too long.
pub fn text(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text.shrink_to_fit();
    text
}

/// Returns the first items that fit into a message.
pub fn list<T: Message>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    within(LIST_BYTES_MAX, items)
}

/// Returns the images that fit into a message. Prefers images with a name, then newer ones.
pub fn images(mut images: Vec<v1::NodeImage>) -> v1::Images {
    let time = |it: &v1::NodeImage| it.created_millis.max(it.tagged_millis);
    images.sort_by_key(|it| (it.references.is_empty(), std::cmp::Reverse(time(it))));
    v1::Images {
        images: list(images),
    }
}

/// Shortens the lists in a description. Returns `None` if it is still too large.
pub fn description(mut node: v1::NodeDescription) -> Option<v1::NodeDescription> {
    node.addresses = within(PROPERTY_BYTES_MAX, node.addresses);
    node.subnets = within(PROPERTY_BYTES_MAX, node.subnets);
    node.foreign_ports = within(PROPERTY_BYTES_MAX, node.foreign_ports);
    node.floating_addresses = within(PROPERTY_BYTES_MAX, node.floating_addresses);

    // They get the room that is left, which is enough for about 200.
    let containers = std::mem::take(&mut node.external_containers);
    let room = DESCRIPTION_BYTES_MAX.saturating_sub(size(&node));
    node.external_containers = within(room, containers);

    if size(&node) > DESCRIPTION_BYTES_MAX {
        return None;
    }
    Some(node)
}

fn within<T: Message>(bytes_max: usize, items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    let fits = |it: &T| {
        bytes += prost::encoding::message::encoded_len(1, it);
        bytes <= bytes_max
    };

    let mut items: Vec<T> = items
        .into_iter()
        .take(LIST_ITEMS_MAX)
        .take_while(fits)
        .collect();
    items.shrink_to_fit();
    items
}
