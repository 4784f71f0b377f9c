//! Collects non-cyclic anomalies: counts each kind, and keeps its earliest occurrence as evidence.

use crate::Value;
use crate::history::OperationId;

use super::level::Shape;
use super::transactions::Transactions;

/// The earliest occurrence of one kind of anomaly, and the number of occurrences.
#[derive(Clone, Debug)]
pub(crate) struct DirectAnomaly {
    pub(crate) shape: Shape,
    /// The reading transaction, followed by the writing ones.
    pub(crate) operations: Vec<OperationId>,
    pub(crate) key: Value,
    pub(crate) values: Vec<Value>,
    pub(crate) count: usize,
}

/// The anomalies found so far, one entry per kind.
#[derive(Debug, Default)]
pub(crate) struct DirectAnomalies {
    pub(crate) list: Vec<DirectAnomaly>,
}

impl DirectAnomalies {
    /// Records an anomaly whose evidence is the values of the reads `mops`.
    pub(crate) fn add_reads(&mut self, parsed: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, mops: &[u32]) {
        let values: Vec<&Value> = mops.iter().map(|mop| parsed.mops[*mop as usize].value).collect();
        self.add_values(parsed, shape, txns, mop, &values);
    }

    /// Records an anomaly whose evidence is one value seen by the read `mop`.
    pub(crate) fn add_value(&mut self, parsed: &Transactions<'_>, shape: Shape, txns: &[u32], mop: u32, value: &Value) {
        self.add_values(parsed, shape, txns, mop, &[value]);
    }

    /// Records an anomaly on the key of `mop`, with `values` as evidence.
    pub(crate) fn add_values(
        &mut self,
        parsed: &Transactions<'_>,
        shape: Shape,
        txns: &[u32],
        mop: u32,
        values: &[&Value],
    ) {
        let key = parsed.mops[mop as usize].key;
        let evidence = || {
            let operations = txns.iter().map(|txn| parsed.id(*txn)).collect();
            let values = values.iter().map(|value| (*value).clone()).collect();
            (operations, parsed.keys[key as usize].clone(), values)
        };
        match self.list.iter_mut().find(|anomaly| anomaly.shape == shape) {
            Some(anomaly) => {
                anomaly.count += 1;
                if parsed.id(txns[0]) < anomaly.operations[0] {
                    (anomaly.operations, anomaly.key, anomaly.values) = evidence();
                }
            }
            None => {
                let (operations, key, values) = evidence();
                self.list.push(DirectAnomaly { shape, operations, key, values, count: 1 });
            }
        }
    }
}
