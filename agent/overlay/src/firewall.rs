//! nftables: loads the rules once. After that only set elements change.

mod attributes;
mod fields;
pub(crate) mod hand_over;
mod rule_builder;
mod rules;
mod set_names;
mod sets;

pub(crate) use fields::protocol_number;
pub(crate) use rules::{
    INGRESS_MARK_MASK, INGRESS_NODE_MARK, INGRESS_NODE_MASK, LOCAL_INGRESS_MARK,
};

use crate::error::{Context, KernelError};
use agent_core::network::balancing::BalancingTable;
use agent_core::network::difference::{Changes, Edits};
use agent_core::network::kernel_state::{ActualNetworkState, Element, Frontend};
use netlink::nftables::{Element as SetElement, Family, Nftables, Table, Transaction};
use sets::{EncodedElement, KernelSet, ParsedElement};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::OnceCell;

/// Prefix of skep's tables in all versions.
const TABLE_PREFIX: &str = "skep-";
/// A netlink attribute is limited to 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 1_000;
/// A transaction is limited by the socket buffer, about 200 kB.
const ELEMENTS_PER_TRANSACTION: usize = 3_000;

pub(crate) struct Firewall {
    nftables: Nftables,
    has_zones: OnceCell<bool>,
}

impl Firewall {
    pub(crate) fn open() -> Result<Firewall, KernelError> {
        let nftables = Nftables::open().context("open a netlink socket for nftables")?;
        Ok(Firewall {
            nftables,
            has_zones: OnceCell::new(),
        })
    }

    /// Lists skep's tables of all versions.
    pub(crate) async fn tables(&self) -> Result<Vec<Table>, KernelError> {
        let mut tables = self
            .nftables
            .tables()
            .await
            .context("list nftables tables")?;
        tables.retain(|it| it.name.starts_with(TABLE_PREFIX));
        Ok(tables)
    }

    /// Loads the rules if they are missing or incomplete.
    pub(crate) async fn load(&self, has_bridge_netfilter: bool) -> Result<(), KernelError> {
        let has_zones = self.has_zones().await;
        for (family, chains) in rules::tables(has_bridge_netfilter, has_zones) {
            if self.has_rules(family, &chains).await? {
                continue;
            }

            let table = table(family);
            let exists = self.tables().await?.contains(&table);
            let loaded = self.load_table(&table, chains, exists).await;
            loaded.map_err(|cause| match family {
                Family::Bridge => KernelError::NoBridgeFirewall(cause),
                _ => KernelError::NoFirewall(cause),
            })?;
        }

        // `br_netfilter` may have been turned on since the table for bridges was loaded.
        if has_bridge_netfilter {
            self.remove(|it| *it == table(Family::Bridge)).await?;
        }
        Ok(())
    }

    pub(crate) async fn is_complete(
        &self,
        has_bridge_netfilter: bool,
    ) -> Result<bool, KernelError> {
        let has_zones = self.has_zones().await;
        for (family, chains) in rules::tables(has_bridge_netfilter, has_zones) {
            if !self.has_rules(family, &chains).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Some kernels are built without conntrack zones. Tries the rule in a temporary table.
    async fn has_zones(&self) -> bool {
        let probe = async || {
            let table = Table {
                family: Family::Ip,
                name: format!("{TABLE_PREFIX}probe"),
            };
            let chain = rules::Chain {
                name: "probe",
                hook: None,
                rules: vec![rules::zone_per_node()],
            };

            let loaded = self.load_table(&table, vec![chain], false).await;
            loaded.is_ok() && self.remove(|it| *it == table).await.is_ok()
        };
        *self.has_zones.get_or_init(probe).await
    }

    /// Whether the table has all its rules. Other programs may have flushed it.
    async fn has_rules(
        &self,
        family: Family,
        chains: &[rules::Chain],
    ) -> Result<bool, KernelError> {
        let table = table(family);
        if !self.tables().await?.contains(&table) {
            return Ok(false);
        }

        let expected: usize = chains.iter().map(|chain| chain.rules.len()).sum();
        let actual = self
            .nftables
            .count_rules(&table)
            .await
            .context("list nftables rules")?;
        Ok(actual == expected)
    }

    /// Replaces an incomplete table in the same transaction.
    async fn load_table(
        &self,
        table: &Table,
        chains: Vec<rules::Chain>,
        exists: bool,
    ) -> netlink::Result<()> {
        let mut transaction = Transaction::default();
        if exists {
            transaction.delete_table(table);
        }

        transaction.add_table(table);
        for KernelSet { family, set, .. } in sets::all() {
            if family == table.family {
                transaction.add_set(table, &set);
            }
        }

        for rules::Chain { name, hook, rules } in chains {
            transaction.add_chain(table, name, hook);
            for rule in rules {
                transaction.add_rule(table, name, &rule.0);
            }
        }

        self.nftables.commit(transaction).await
    }

    /// Removes tables of other versions, after the current table is in place.
    pub(crate) async fn remove_outdated(&self) -> Result<(), KernelError> {
        self.remove(|it| *it != table(it.family)).await
    }

    pub(crate) async fn clear(&self) -> Result<(), KernelError> {
        self.remove(|_| true).await
    }

    async fn remove(&self, which: impl Fn(&Table) -> bool) -> Result<(), KernelError> {
        let mut transaction = Transaction::default();
        for table in self.tables().await? {
            if which(&table) {
                transaction.delete_table(&table);
            }
        }

        self.nftables
            .commit(transaction)
            .await
            .context("remove nftables tables")
    }

    pub(crate) async fn read(
        &self,
    ) -> Result<(BTreeSet<Element>, BTreeMap<Frontend, BalancingTable>), KernelError> {
        let mut elements = BTreeSet::new();
        let mut frontends = BTreeMap::<Frontend, BalancingTable>::new();

        let tables = self.tables().await?;
        for KernelSet {
            family,
            set,
            decode,
        } in sets::all()
        {
            let table = table(family);
            if !tables.contains(&table) {
                continue;
            }

            let found = self
                .nftables
                .elements(&table, &set)
                .await
                .context("list nftables set elements")?;
            for parsed in found.iter().filter_map(&decode) {
                match parsed {
                    ParsedElement::Element(element) => {
                        elements.insert(element);
                    }
                    ParsedElement::Slot(frontend, slot, target) => {
                        frontends.entry(frontend).or_default().set(slot, target);
                    }
                }
            }
        }
        Ok((elements, frontends))
    }

    /// Applies the changes of the sets, in a single transaction if they are few enough. The changes
    /// of one frontend always go together.
    pub(crate) async fn apply(
        &self,
        actual: &ActualNetworkState,
        changes: &Changes,
    ) -> Result<(), KernelError> {
        let mut batch = Batch::default();

        // A port that is no longer published keeps its limit until it has no targets.
        let (limits, others): (Vec<&Element>, Vec<&Element>) = changes
            .elements
            .remove
            .iter()
            .partition(|it| matches!(it, Element::LimitedPort(..)));

        for element in others {
            batch.remove(sets::encode(element));
            self.send_if_full(&mut batch).await?;
        }
        for element in &changes.elements.put {
            batch.put(sets::encode(element));
            self.send_if_full(&mut batch).await?;
        }

        let none = BalancingTable::default();
        for (frontend, slots) in &changes.frontends {
            let old = actual.frontends.get(frontend).unwrap_or(&none);
            batch.change_slots(*frontend, old, slots);
            self.send_if_full(&mut batch).await?;
        }

        for element in limits {
            batch.remove(sets::encode(element));
            self.send_if_full(&mut batch).await?;
        }
        self.send(batch).await
    }

    async fn send_if_full(&self, batch: &mut Batch) -> Result<(), KernelError> {
        if batch.count < ELEMENTS_PER_TRANSACTION {
            return Ok(());
        }
        self.send(std::mem::take(batch)).await
    }

    async fn send(&self, batch: Batch) -> Result<(), KernelError> {
        if batch.count == 0 {
            return Ok(());
        }

        let transaction = batch.into_transaction();
        self.nftables
            .commit(transaction)
            .await
            .context("change nftables set elements")
    }
}

/// Returns the table of this version.
fn table(family: Family) -> Table {
    Table {
        family,
        name: sets::TABLE.to_owned(),
    }
}

#[derive(Default)]
struct Batch {
    count: usize,
    /// The changes of each set, by its name.
    sets: BTreeMap<&'static str, Edits<SetElement>>,
}

impl Batch {
    fn remove(&mut self, encoded: EncodedElement) {
        self.count += 1;
        let edits = self.sets.entry(encoded.set).or_default();
        edits.remove.push(encoded.element);
    }

    fn put(&mut self, encoded: EncodedElement) {
        self.count += 1;
        let edits = self.sets.entry(encoded.set).or_default();
        edits.put.push(encoded.element);
    }

    /// Adds the slots that differ between two tables of a frontend.
    fn change_slots(&mut self, frontend: Frontend, old: &BalancingTable, new: &BalancingTable) {
        for (slot, (old, new)) in old.iter().zip(new.iter()).enumerate() {
            if old == new {
                continue;
            }
            if let Some(target) = old {
                self.remove(sets::encode_slot(frontend, slot, target));
            }
            if let Some(target) = new {
                self.put(sets::encode_slot(frontend, slot, target));
            }
        }
    }

    /// In each set, removals come first: a new element may have the key of an old one.
    fn into_transaction(self) -> Transaction {
        let mut transaction = Transaction::default();
        for KernelSet { family, set, .. } in sets::all() {
            let Some(Edits { put, remove }) = self.sets.get(set.name) else {
                continue;
            };
            for elements in remove.chunks(ELEMENTS_PER_MESSAGE) {
                transaction.delete_elements(&table(family), &set, elements);
            }
            for elements in put.chunks(ELEMENTS_PER_MESSAGE) {
                transaction.add_elements(&table(family), &set, elements);
            }
        }
        transaction
    }
}
