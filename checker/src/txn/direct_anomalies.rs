//! Collects non-cyclic anomalies: counts each kind, and keeps its earliest occurrence as evidence.

use crate::Value;
use crate::history::OperationId;

use super::level::Shape;
use super::transactions::Transactions;

/// The earliest occurrence of one kind of anomaly, and the number of occurrences.
#[derive(Clone, Debug)]
pub(crate) struct Trouble {
    pub(crate) shape: Shape,
    /// The reading transaction, followed by the writing ones.
    pub(crate) operations: Vec<OperationId>,
    pub(crate) key: Value,
    pub(crate) values: Vec<Value>,
    pub(crate) times: usize,
}

/// The anomalies found so far, one entry per kind.
#[derive(Debug, Default)]
pub(crate) struct Troubles {
    pub(crate) list: Vec<Trouble>,
}

impl Troubles {
    /// Records an anomaly whose evidence is the values of the reads `mops`.
    pub(crate) fn add(&mut self, read: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, mops: &[u32]) {
        let values: Vec<&Value> = mops.iter().map(|mop| read.mops[*mop as usize].value).collect();
        self.add_values(read, shape, txns, mop, &values);
    }

    /// Records an anomaly whose evidence is one value seen by the read `mop`.
    pub(crate) fn add_value(&mut self, read: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, value: &Value) {
        self.add_values(read, shape, txns, mop, &[value]);
    }

    /// Records an anomaly on the key of `mop`, with `values` as evidence.
    pub(crate) fn add_values(
        &mut self,
        read: &Transactions<'_>,
        shape: Shape,
        txns: &[u32],
        mop: u32,
        values: &[&Value],
    ) {
        let key = read.mops[mop as usize].key;
        let found = || {
            let operations = txns.iter().map(|txn| read.id(*txn)).collect();
            let values = values.iter().map(|value| (*value).clone()).collect();
            (operations, read.keys[key as usize].clone(), values)
        };
        match self.list.iter_mut().find(|trouble| trouble.shape == shape) {
            Some(trouble) => {
                trouble.times += 1;
                if read.id(txns[0]) < trouble.operations[0] {
                    (trouble.operations, trouble.key, trouble.values) = found();
                }
            }
            None => {
                let (operations, key, values) = found();
                self.list.push(Trouble { shape, operations, key, values, times: 1 });
            }
        }
    }
}
