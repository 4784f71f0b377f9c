//! Anomalies that need no graph: counted, and the earliest of each kept with what shows it.

use crate::Value;
use crate::history::OperationId;

use super::level::Shape;
use super::transactions::Transactions;

/// The earliest of one kind.
#[derive(Clone, Debug)]
pub(crate) struct Trouble {
    pub(crate) shape: Shape,
    /// The reading transaction first, then the writing ones.
    pub(crate) operations: Vec<OperationId>,
    pub(crate) key: Value,
    pub(crate) values: Vec<Value>,
    pub(crate) times: usize,
}

/// All kinds.
#[derive(Debug, Default)]
pub(crate) struct Troubles {
    pub(crate) list: Vec<Trouble>,
}

impl Troubles {
    /// Two reads that contradict each other.
    pub(crate) fn add(&mut self, read: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, mops: &[u32]) {
        let values: Vec<&Value> = mops.iter().map(|mop| read.mops[*mop as usize].value).collect();
        self.add_values(read, shape, txns, mop, &values);
    }

    /// A read that shows a value.
    pub(crate) fn add_value(&mut self, read: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, value: &Value) {
        self.add_values(read, shape, txns, mop, &[value]);
    }

    /// A read of the key of a micro-operation that shows values.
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
