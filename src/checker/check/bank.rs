//! Checks that transfers between accounts never change the total of the balances, like Jepsen's bank test.
//!
//! Jepsen takes the total and the accounts from the test's options, which a history does not record. This checker
//! compares every read with one *reference read* instead.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use super::brief_list;
use super::{AnomalyKind, CheckError, CheckReport, MAX_EXAMPLES, Paragraph, Verdict, Violation, in_words, quoted};
pub use crate::check::anomaly_kind::BankAnomaly as Anomaly;
use crate::edn::Value;
use crate::history::{History, Op, OpKind};
use crate::quote::quote;

/// The consistency model that allows balances below zero.
pub const NEGATIVE_BALANCES: &str = "negative-balances";

/// The result of checking a bank.
#[derive(Debug, Clone, PartialEq)]
pub struct BankReport {
    /// The number of successful reads.
    pub read_count: usize,
    /// The total that every read must have, if it was given or there is a reference read.
    pub total: Option<i128>,
    /// The reads that have an error, as the index of the completion and the error, in history order.
    pub errors: Vec<(u64, Anomaly)>,
    /// The reason why the history cannot be called valid, even if no read has an error.
    gap: Option<&'static str>,
    /// The explanations of the first few reads with each error.
    examples: Vec<Paragraph>,
}

/// A successful read.
struct Read<'a> {
    /// The history position of the invocation.
    invocation: usize,
    /// The history position of the completion.
    completion: usize,
    op: &'a Op,
    /// The sum of the balances, or `None` if a balance is nil.
    total: Option<i128>,
}

/// The facts that each read is compared with.
struct Bank<'a> {
    history: &'a History,
    reads: &'a [Read<'a>],
    /// The total that the user specified.
    given_total: Option<i128>,
    reference: Option<&'a Read<'a>>,
    /// The accounts that the reference read or a transfer names.
    accounts: HashSet<Cow<'a, str>>,
}

/// Returns whether `value` is a map or a list of balances, each of which is an integer or nil.
pub fn is_balances(value: &Value) -> bool {
    let is_balance = |balance: &Value| balance.is_nil() || balance.as_int().is_some();
    value.entries().is_some_and(|entries| entries.iter().all(|(_, balance)| is_balance(balance)))
        || value.items().is_some_and(|mut items| items.all(|balance| is_balance(&balance)))
}

/// Returns the source, the destination and the amount of a transfer, or `None` if `value` is malformed.
pub fn transfer(value: &Value) -> Option<(&Value, &Value, i64)> {
    let field = |name: &str| {
        let is_named = |key: &Value| key.as_keyword().or_else(|| key.as_str()) == Some(name);
        value.entries()?.iter().find_map(|(key, value)| (is_named(key) && !value.is_nil()).then_some(value))
    };
    Some((field("from")?, field("to")?, field("amount")?.as_int()?))
}

/// Returns the name of an account. The keys of a JSON object are strings, so `3` and `"3"` name the same account.
fn account_name(account: &Value) -> Cow<'_, str> {
    account.as_str().or_else(|| account.as_keyword()).map_or_else(|| account.to_string().into(), Cow::Borrowed)
}

/// Iterates over the accounts of a read and their balances. The accounts of a list are numbered from 0.
fn balances(read: &Op) -> impl Iterator<Item = (Cow<'_, str>, Option<i64>)> {
    let of_map = read.value.entries().into_iter().flatten().map(|(key, balance)| (account_name(key), balance.as_int()));
    let of_list = read.value.items().into_iter().flatten().enumerate();
    of_map.chain(of_list.map(|(account, balance)| (account.to_string().into(), balance.as_int())))
}

/// Iterates over the positions and invocations of the transfers, each with the position of its completion.
fn transfers(history: &History) -> impl Iterator<Item = (usize, &Op, Option<usize>)> {
    let invocations = history.client_ops().filter(|(_, op)| op.f == "transfer" && op.kind == OpKind::Invoke);
    invocations.map(|(position, op)| (position, op, history.partner(position)))
}

/// Checks a history whose operations are all well-formed transfers and reads. `total` is the sum of all balances, or
/// nil if the checker must infer it.
///
/// # Errors
/// Fails if `total` is neither an integer nor nil.
pub fn check(history: &History, total: &Value, models: &[String]) -> Result<BankReport, CheckError> {
    if !total.is_nil() && total.as_int().is_none() {
        let problem = format!("the initial value of a bank is its total, an integer, but {} was given", quoted(total));
        return Err(CheckError::Invalid(problem));
    }
    let reads = history.client_ops().filter(|(_, op)| op.f == "read" && op.kind == OpKind::Ok);
    let sum = |op| balances(op).map(|(_, balance)| balance.map(i128::from)).sum();
    let invocation = |at| history.partner(at).expect("checkers get only histories in which every completion is paired");
    let reads =
        reads.map(|(completion, op)| Read { invocation: invocation(completion), completion, op, total: sum(op) });
    let reads: Vec<_> = reads.collect();
    let bank = Bank::new(history, &reads, total.as_int().map(i128::from));

    let allows_negative = models.iter().any(|model| model == NEGATIVE_BALANCES);
    let (mut errors, mut examples) = (Vec::new(), Vec::<(Anomaly, Paragraph)>::new());
    let mut previous = None;
    for read in &reads {
        let error = bank.error(read, allows_negative);
        // Lasting damage shows in every later read, but only the first of those reads is a useful example.
        let symptom = error.clone().zip(Some(read.total));
        let is_repeated = std::mem::replace(&mut previous, symptom) == previous;
        let Some((anomaly, account)) = error else { continue };
        errors.push((read.op.index, anomaly));
        if !is_repeated && examples.iter().filter(|(other, _)| *other == anomaly).count() < MAX_EXAMPLES {
            examples.push((anomaly, bank.explain(read, anomaly, &account)));
        }
    }
    examples.sort_by_key(|(anomaly, _)| *anomaly);
    let examples = examples.into_iter().map(|(_, paragraph)| paragraph).collect();
    Ok(BankReport { read_count: reads.len(), total: bank.total(), errors, gap: bank.gap(), examples })
}

/// Chooses the reference among the reads that have accounts and no nil balance. It is the first read with the given
/// total, or else a read that precedes every transfer, or else the first read with the total that most reads have, or
/// else the first read.
fn reference<'a>(history: &History, reads: &'a [Read<'a>], given_total: Option<i128>) -> Option<&'a Read<'a>> {
    let complete: Vec<_> = reads.iter().filter(|it| it.total.is_some() && balances(it.op).next().is_some()).collect();
    let first = *complete.first()?;
    let with_total = |total| complete.iter().copied().find(|read| read.total == total);
    if given_total.is_some() {
        return with_total(given_total).or(Some(first));
    }
    if transfers(history).next().is_none_or(|(invocation, ..)| first.completion < invocation) {
        return Some(first);
    }
    let mut counts = HashMap::<_, usize>::new();
    for read in &complete {
        *counts.entry(read.total).or_default() += 1;
    }
    complete.iter().copied().find(|read| 2 * counts[&read.total] > complete.len()).or(Some(first))
}

impl<'a> Bank<'a> {
    fn new(history: &'a History, reads: &'a [Read<'a>], given_total: Option<i128>) -> Self {
        let reference = reference(history, reads, given_total);
        let transferred = transfers(history).filter_map(|(_, op, _)| transfer(&op.value));
        let mut accounts: HashSet<_> = transferred.flat_map(|(from, to, _)| [from, to].map(account_name)).collect();
        accounts.extend(reference.into_iter().flat_map(|read| balances(read.op)).map(|(account, _)| account));
        Self { history, reads, given_total, reference, accounts }
    }

    fn total(&self) -> Option<i128> {
        self.given_total.or_else(|| self.reference?.total)
    }

    /// Returns the reason why the history gives no evidence that transfers keep the total.
    fn gap(&self) -> Option<&'static str> {
        let is_acknowledged = |end: Option<usize>| end.is_some_and(|at| self.history.ops()[at].kind == OpKind::Ok);
        let first_transfer = transfers(self.history).find(|(.., end)| is_acknowledged(*end));
        match (self.reads.last(), first_transfer) {
            (None, _) => Some("no read succeeded"),
            _ if self.reference.is_none() => Some("no read returned any account"),
            (_, None) => Some("no transfer succeeded"),
            (Some(last), Some((invocation, ..))) if last.completion < invocation => {
                Some("every successful read ended before the first successful transfer began")
            }
            _ if self.reads.len() == 1 && self.given_total.is_none() => {
                Some("only one read succeeded, so there is no other total to compare it with")
            }
            _ => None,
        }
    }

    /// Returns the first error of a read, and the account that has it. The account is empty for a wrong total.
    fn error(&self, read: &Read<'a>, allows_negative: bool) -> Option<(Anomaly, Cow<'a, str>)> {
        let find = |anomaly, is_wrong: &dyn Fn(&str, Option<i64>) -> bool| {
            balances(read.op).find(|(account, balance)| is_wrong(account, *balance)).map(|(name, _)| (anomaly, name))
        };
        find(Anomaly::UnexpectedKey, &|account, _| self.reference.is_some() && !self.accounts.contains(account))
            .or_else(|| find(Anomaly::NilBalance, &|_, balance| balance.is_none()))
            .or_else(|| self.total().filter(|it| read.total != Some(*it)).map(|_| (Anomaly::WrongTotal, "".into())))
            .or_else(|| find(Anomaly::NegativeValue, &|_, it| !allows_negative && it.is_some_and(i64::is_negative)))
    }

    fn explain(&self, read: &Read<'_>, anomaly: Anomaly, account: &str) -> Paragraph {
        let (index, account) = (read.op.index, quote(account));
        let mut ops = vec![index];
        let mut lines = match (anomaly, self.reference) {
            (Anomaly::WrongTotal, _) => self.explain_total(read, &mut ops),
            (Anomaly::UnexpectedKey, reference) => {
                let reference = reference.expect("only a reference read makes an account unexpected").op.index;
                ops.push(reference);
                vec![format!(
                    "operation {index} read account {account}, which neither operation {reference} nor any transfer \
                     names"
                )]
            }
            (Anomaly::NilBalance, _) => vec![format!("operation {index} read no balance for account {account}")],
            (Anomaly::NegativeValue, _) => vec![
                format!("operation {index} read a negative balance in account {account}"),
                format!("If the bank allows overdrafts, pass --consistency-models {NEGATIVE_BALANCES}."),
            ],
        };
        lines.insert(1, format!("Operation {index} returned {}.", quoted(&read.op.value)));
        Paragraph::new(anomaly.name(), lines).with_ops(ops)
    }

    /// Describes a read with a wrong total, and adds the other operations that the lines name to `ops`. Transfers whose
    /// amount equals the difference are listed first.
    fn explain_total(&self, read: &Read<'_>, ops: &mut Vec<u64>) -> Vec<String> {
        let (found, expected) = read.total.zip(self.total()).expect("a wrong total differs from a known total");
        let source = match self.reference.filter(|_| self.given_total.is_none()) {
            Some(reference) => {
                ops.push(reference.op.index);
                format!("operation {} read", reference.op.index)
            }
            None => "--initial-value is".to_owned(),
        };
        let (index, all) = (read.op.index, self.reads.len());
        let agreeing = self.reads.iter().filter(|other| other.total == Some(expected)).count();
        let mut lines = vec![
            format!("operation {index} read a total of {found}, but {source} {expected}"),
            format!("The total is {expected} in {agreeing} of the {all} reads."),
        ];
        let present: HashSet<_> = balances(read.op).map(|(account, _)| account).collect();
        let accounts = self.reference.into_iter().flat_map(|reference| balances(reference.op));
        let absent: Vec<_> = accounts.filter(|(it, _)| !present.contains(it)).map(|(it, _)| quote(&it)).collect();
        if !absent.is_empty() {
            lines.push(format!("Operation {index} lacks these accounts: {}.", brief_list(&absent, ", ")));
        }
        let mut recent = self.recent_transfers(read);
        recent.sort_by_key(|(_, (.., amount))| i128::from(*amount).abs() != (found - expected).abs());
        let omitted = recent.len().saturating_sub(MAX_EXAMPLES);
        for (end, (from, to, amount)) in recent.into_iter().take(MAX_EXAMPLES) {
            let (other, from, to) = (self.history.ops()[end].index, quoted(from), quoted(to));
            let when = if end > read.invocation { "overlaps" } else { "precedes" };
            lines.push(format!("Operation {other} {when} the read, and moved {amount} from account {from} to {to}."));
            ops.push(other);
        }
        if omitted > 0 {
            lines.push(format!("Not shown: {omitted} more of the recent transfers."));
        }
        lines
    }

    /// Returns the successful transfers that overlap `read` or the time since the last read with the right total. Each
    /// comes with the position of its completion, and the transfer that began last comes first.
    fn recent_transfers(&self, read: &Read<'_>) -> Vec<(usize, (&'a Value, &'a Value, i64))> {
        let last_right = self.reads.iter().rfind(|it| it.completion < read.invocation && it.total == self.total());
        let since = last_right.map_or(0, |it| it.invocation);
        let begun = transfers(self.history).take_while(|(invocation, ..)| *invocation < read.completion);
        let is_recent = |end: &usize| *end > since && self.history.ops()[*end].kind == OpKind::Ok;
        let mut recent: Vec<_> =
            begun.filter_map(|(_, op, end)| end.filter(is_recent).zip(transfer(&op.value))).collect();
        recent.reverse();
        recent
    }
}

impl BankReport {
    /// Returns each error that occurred, with the number of reads that have it and its first example.
    fn by_anomaly(&self) -> impl Iterator<Item = (&Paragraph, usize)> {
        let count = |first: &Paragraph| self.errors.iter().filter(|(_, it)| it.name() == first.anomaly).count();
        self.examples.chunk_by(|one, next| one.anomaly == next.anomaly).map(move |all| (&all[0], count(&all[0])))
    }
}

impl CheckReport for BankReport {
    fn verdict(&self) -> Verdict {
        Verdict::of_findings(!self.errors.is_empty(), self.gap.is_some())
    }

    fn to_edn(&self) -> Value {
        let number =
            |total: i128| i64::try_from(total).map_or_else(|_| Value::Big(total.to_string().into()), Value::Int);
        let counts =
            self.by_anomaly().map(|(first, count)| (first.anomaly, Value::record([("count", Value::count(count))])));
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("total", self.total.map_or(Value::Nil, number)),
            ("read-count", Value::count(self.read_count)),
            ("error-count", Value::count(self.errors.len())),
            ("errors", Value::record(counts)),
            in_words(&self.paragraphs()),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        if self.errors.is_empty() {
            return self.gap.map(|reason| Violation::unchecked("the total", reason)).into_iter().collect();
        }
        let violation = |(Paragraph { anomaly, title, .. }, count): (&Paragraph, usize)| {
            let sentence =
                if count == 1 { title.clone() } else { format!("{title} ({count} reads have this anomaly)") };
            let anomaly =
                Anomaly::ALL.iter().find(|it| it.name() == *anomaly).expect("an example has a bank's anomaly");
            Violation { anomaly: AnomalyKind::Bank(*anomaly), count, sentence }
        };
        self.by_anomaly().map(violation).collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.examples.clone()
    }
}

#[cfg(test)]
mod tests;
