//! Operators: users that connect to the managers with a certificate instead of SSH.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::{Name, OperatorId, Stamp};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// The ID in its certificate. A new operator with the same name has another one.
    pub id: OperatorId,
    pub is_read_only: bool,
    pub created: Stamp,
}

impl State {
    pub fn operators(&self) -> impl Iterator<Item = (&Name, &Operator)> {
        self.tables.operators.iter()
    }

    pub fn operator(&self, id: OperatorId) -> Option<(&Name, &Operator)> {
        self.operators().find(|(_, it)| it.id == id)
    }

    pub(super) fn set_operator(&mut self, name: &Name, operator: Option<&Operator>) -> Outcome {
        let operators = &mut self.tables.operators;
        if let Some(operator) = operator {
            if operators.contains_key(name) {
                return Err(Conflict::NameTaken {
                    kind: "operator",
                    name: name.clone(),
                });
            }
            operators.insert(name.clone(), operator.clone());
        } else if operators.remove(name).is_none() {
            return Err(Conflict::not_found("operator", name));
        }
        Ok(Event::ClusterChanged)
    }
}
