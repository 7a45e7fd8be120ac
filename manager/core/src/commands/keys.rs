//! The commands that replace join tokens, the CA and the unlock key.

use super::{Context, Decided, Decision};
use crate::requests::thefts;
use crate::state::change::Change;
use common::node::Role;

pub(super) fn rotate_join_token(context: Context<'_>, role: Role) -> Decided {
    thefts::check_keys_replaced(context.view.state)?;

    Ok(context.facts.new_keys()?.replace_token(role).into())
}

/// The other keys are replaced too: a copy of the old CA's key comes from a manager's disk, which
/// has all of them.
pub(super) fn rotate_ca(context: Context<'_>) -> Decided {
    let new = context.facts.new_authority()?.clone();

    let mut changes = vec![Change::RotateCa { new }];
    changes.extend(context.facts.new_keys()?.replace_shared_keys());
    Ok(changes.into())
}

/// The leader sends the key to the agents of all managers, which encrypt their key files with it.
pub(super) fn set_autolock(context: Context<'_>, is_on: bool) -> Decided {
    if is_on == context.view.state.unlock_key().is_some() {
        return Ok(Decision::default());
    }

    if is_on {
        set_new_unlock_key(context)
    } else {
        Ok(Change::SetUnlockKey { key: None }.into())
    }
}

pub(super) fn rotate_unlock_key(context: Context<'_>) -> Decided {
    if context.view.state.unlock_key().is_none() {
        return Ok(Decision::default());
    }

    set_new_unlock_key(context)
}

fn set_new_unlock_key(context: Context<'_>) -> Decided {
    let key = Some(context.facts.new_keys()?.unlock_key.clone());
    Ok(Change::SetUnlockKey { key }.into())
}
