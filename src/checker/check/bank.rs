//! Checks that transfers between accounts never change the total of the balances, like Jepsen's bank test.
//!
//! Jepsen takes the total and the accounts from the test's options, which a history does not record. This checker
//! compares every read with one *reference read* instead.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

use super::brief_list;
use super::{AnomalyKind, CheckError, CheckReport, MAX_EXAMPLES, Paragraph, Verdict, Violation, in_words, quoted};
pub use crate::check::anomaly_kind::BankAnomaly as Anomaly;
use crate::edn::Value;
use crate::history::{self, History, Op, OpKind};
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
    examples: BTreeMap<Anomaly, Vec<Paragraph>>,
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

/// The first error of a read. Reads with equal errors show the same damage.
#[derive(PartialEq)]
struct BalanceError<'a> {
    anomaly: Anomaly,
    /// The account that has the error, or the empty string for a wrong total.
    account: Cow<'a, str>,
    /// The total of the read.
    total: Option<i128>,
}

/// The value of a transfer.
pub struct BankTransfer<'a> {
    from: &'a Value,
    to: &'a Value,
    amount: i64,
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
    match value.entries() {
        Some(entries) => entries.iter().all(|(_, balance)| is_balance(balance)),
        None => value.items().is_some_and(|mut items| items.all(|balance| is_balance(&balance))),
    }
}

/// Parses the value of a transfer. Returns `None` if it is malformed.
pub fn transfer(value: &Value) -> Option<BankTransfer<'_>> {
    let entries = value.entries()?;
    let from = non_nil_field(entries, "from")?;
    let to = non_nil_field(entries, "to")?;
    let amount = non_nil_field(entries, "amount")?.as_int()?;
    Some(BankTransfer { from, to, amount })
}

fn non_nil_field<'a>(entries: &'a [(Value, Value)], name: &str) -> Option<&'a Value> {
    entries.iter().find(|(key, value)| history::name(key) == Some(name) && !value.is_nil()).map(|(_, value)| value)
}

/// Returns the name of an account. The keys of a JSON object are strings, so `3` and `"3"` name the same account.
fn account_name(account: &Value) -> Cow<'_, str> {
    match history::name(account) {
        Some(name) => Cow::Borrowed(name),
        None => Cow::Owned(account.to_string()),
    }
}

/// Iterates over the accounts of a read and their balances. The accounts of a list are numbered from 0.
fn balances(read: &Op) -> impl Iterator<Item = (Cow<'_, str>, Option<i64>)> {
    // A value is a map or a list, so one of these two iterators is empty.
    let entries = read.value.entries().unwrap_or_default().iter();
    let items = read.value.items().into_iter().flatten();

    let named = entries.map(|(account, balance)| (account_name(account), balance.as_int()));
    let numbered = items.enumerate().map(|(account, balance)| (account.to_string().into(), balance.as_int()));
    named.chain(numbered)
}

/// Iterates over the positions and invocations of the transfers.
fn transfers(history: &History) -> impl Iterator<Item = (usize, &Op)> {
    history.client_ops().filter(|(_, op)| op.f == "transfer" && op.kind == OpKind::Invoke)
}

/// Returns the position of the completion of an operation, if it succeeded.
fn acknowledgment(history: &History, invocation: usize) -> Option<usize> {
    history.partner(invocation).filter(|completion| history.ops()[*completion].kind == OpKind::Ok)
}

/// Returns the successful reads in completion order.
fn successful_reads(history: &History) -> Vec<Read<'_>> {
    let mut reads = Vec::new();
    for (completion, op) in history.client_ops().filter(|(_, op)| op.f == "read" && op.kind == OpKind::Ok) {
        let invocation =
            history.partner(completion).expect("checkers get only histories in which every completion is paired");
        let total = balances(op).map(|(_, balance)| balance.map(i128::from)).sum();
        reads.push(Read { invocation, completion, op, total });
    }
    reads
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
    let reads = successful_reads(history);
    let bank = Bank::new(history, &reads, total.as_int().map(i128::from));
    let allows_negative = models.iter().any(|model| model == NEGATIVE_BALANCES);

    let mut errors = Vec::new();
    let mut examples = BTreeMap::<Anomaly, Vec<Paragraph>>::new();
    let mut previous_error = None;
    for read in &reads {
        let Some(error) = bank.first_error(read, allows_negative) else {
            previous_error = None;
            continue;
        };
        errors.push((read.op.index, error.anomaly));

        // Lasting damage shows in every later read, but only the first of those reads is a useful example.
        let is_repeated = previous_error.as_ref() == Some(&error);
        let paragraphs = examples.entry(error.anomaly).or_default();
        if !is_repeated && paragraphs.len() < MAX_EXAMPLES {
            paragraphs.push(bank.explain(read, &error));
        }
        previous_error = Some(error);
    }
    Ok(BankReport { read_count: reads.len(), total: bank.total(), errors, gap: bank.gap(), examples })
}

/// Chooses the read that the other reads are compared with: the first one whose total is likely to be right, or else
/// the very first. Only reads that have accounts and no nil balance qualify.
fn reference<'a>(history: &History, reads: &'a [Read<'a>], given_total: Option<i128>) -> Option<&'a Read<'a>> {
    let complete: Vec<_> = reads.iter().filter(|it| it.total.is_some() && balances(it.op).next().is_some()).collect();
    let first = *complete.first()?;
    if given_total.is_some() {
        let matching = complete.iter().copied().find(|read| read.total == given_total);
        return Some(matching.unwrap_or(first));
    }

    // No transfer can have damaged a read that completed before the first transfer began.
    let precedes_transfers = transfers(history).next().is_none_or(|(invocation, _)| first.completion < invocation);
    if precedes_transfers {
        return Some(first);
    }

    // Otherwise, trust the total that more than half of the reads agree on.
    let mut counts = HashMap::<_, usize>::new();
    for read in &complete {
        *counts.entry(read.total).or_default() += 1;
    }
    let in_majority = complete.iter().copied().find(|read| counts[&read.total] > complete.len() / 2);
    Some(in_majority.unwrap_or(first))
}

impl<'a> Bank<'a> {
    /// Chooses the reference read, with which the other reads are compared, and collects the known accounts: those that
    /// the reference read or any transfer names.
    fn new(history: &'a History, reads: &'a [Read<'a>], given_total: Option<i128>) -> Self {
        let reference = reference(history, reads, given_total);
        let mut accounts = HashSet::new();
        for BankTransfer { from, to, .. } in transfers(history).filter_map(|(_, op)| transfer(&op.value)) {
            accounts.extend([account_name(from), account_name(to)]);
        }
        if let Some(reference) = reference {
            accounts.extend(balances(reference.op).map(|(account, _)| account));
        }
        Self { history, reads, given_total, reference, accounts }
    }

    fn total(&self) -> Option<i128> {
        self.given_total.or_else(|| self.reference?.total)
    }

    /// Returns the reason why the history gives no evidence that transfers keep the total.
    fn gap(&self) -> Option<&'static str> {
        let Some(last_read) = self.reads.last() else { return Some("no read succeeded") };
        if self.reference.is_none() {
            return Some("no read returned any account");
        }

        let first_success = transfers(self.history).find(|(start, _)| acknowledgment(self.history, *start).is_some());
        let Some((transfer_start, _)) = first_success else { return Some("no transfer succeeded") };
        if last_read.completion < transfer_start {
            return Some("every successful read ended before the first successful transfer began");
        }
        if self.reads.len() == 1 && self.given_total.is_none() {
            return Some("only one read succeeded, so there is no other total to compare it with");
        }
        None
    }

    /// Returns the first error of a read, in the order in which the anomalies are declared.
    fn first_error(&self, read: &Read<'a>, allows_negative: bool) -> Option<BalanceError<'a>> {
        let total = read.total;
        if self.reference.is_some()
            && let Some((account, _)) = balances(read.op).find(|(account, _)| !self.accounts.contains(account))
        {
            return Some(BalanceError { anomaly: Anomaly::UnexpectedKey, account, total });
        }
        if let Some((account, _)) = balances(read.op).find(|(_, balance)| balance.is_none()) {
            return Some(BalanceError { anomaly: Anomaly::NilBalance, account, total });
        }
        if self.total().is_some_and(|expected| total != Some(expected)) {
            return Some(BalanceError { anomaly: Anomaly::WrongTotal, account: Cow::default(), total });
        }

        if allows_negative {
            return None;
        }
        let (account, _) = balances(read.op).find(|(_, balance)| balance.is_some_and(i64::is_negative))?;
        Some(BalanceError { anomaly: Anomaly::NegativeValue, account, total })
    }

    /// Explains the error of a read, and lists the operations that the explanation names.
    fn explain(&self, read: &Read<'_>, error: &BalanceError<'_>) -> Paragraph {
        let index = read.op.index;
        let account = quote(&error.account);
        let balances_line = format!("Operation {index} returned {}.", quoted(&read.op.value));

        let mut ops = vec![index];
        let lines = match error.anomaly {
            Anomaly::WrongTotal => return self.explain_total(read, balances_line),
            Anomaly::UnexpectedKey => {
                let reference = self.reference.expect("only a reference read makes an account unexpected").op.index;
                ops.push(reference);
                let title = format!(
                    "operation {index} read account {account}, which neither operation {reference} nor any transfer \
                     names"
                );
                vec![title, balances_line]
            }
            Anomaly::NilBalance => {
                vec![format!("operation {index} read no balance for account {account}"), balances_line]
            }
            Anomaly::NegativeValue => vec![
                format!("operation {index} read a negative balance in account {account}"),
                balances_line,
                format!("If the bank allows overdrafts, pass --consistency-models {NEGATIVE_BALANCES}."),
            ],
        };
        Paragraph::new(error.anomaly.name(), lines).with_ops(ops)
    }

    /// Explains a read with a wrong total. `balances_line` quotes the result of the read.
    fn explain_total(&self, read: &Read<'_>, balances_line: String) -> Paragraph {
        let index = read.op.index;
        let found = read.total.expect("a read with a wrong total has no nil balance");
        let expected = self.total().expect("a wrong total differs from a known total");

        let mut ops = vec![index];
        let mut lines = Vec::new();
        if self.given_total.is_none()
            && let Some(reference) = self.reference
        {
            let other = reference.op.index;
            lines.push(format!("operation {index} read a total of {found}, but operation {other} read {expected}"));
            ops.push(other);
        } else {
            lines.push(format!("operation {index} read a total of {found}, but --initial-value is {expected}"));
        }
        lines.push(balances_line);

        let agreeing = self.reads.iter().filter(|other| other.total == Some(expected)).count();
        lines.push(format!("The total is {expected} in {agreeing} of the {} reads.", self.reads.len()));

        let absent = self.absent_accounts(read);
        if !absent.is_empty() {
            lines.push(format!("Operation {index} lacks these accounts: {}.", brief_list(&absent, ", ")));
        }
        lines.extend(self.describe_transfers(read, found - expected, &mut ops));
        Paragraph::new(Anomaly::WrongTotal.name(), lines).with_ops(ops)
    }

    /// Returns the quoted names of the accounts that the reference read has and `read` lacks.
    fn absent_accounts(&self, read: &Read<'_>) -> Vec<String> {
        let Some(reference) = self.reference else { return Vec::new() };
        let present: HashSet<_> = balances(read.op).map(|(account, _)| account).collect();
        let expected = balances(reference.op).map(|(account, _)| account);
        expected.filter(|account| !present.contains(account)).map(|account| quote(&account)).collect()
    }

    /// Describes a few recent transfers that may explain why the total of `read` is off by `difference`, and adds them
    /// to `ops`.
    fn describe_transfers(&self, read: &Read<'_>, difference: i128, ops: &mut Vec<u64>) -> Vec<String> {
        let mut recent = self.recent_transfers(read);
        // Transfers whose amount equals the difference come first.
        recent.sort_by_key(|(_, transfer)| i128::from(transfer.amount).abs() != difference.abs());

        let mut lines = Vec::new();
        for (completion, BankTransfer { from, to, amount }) in recent.iter().take(MAX_EXAMPLES) {
            let index = self.history.ops()[*completion].index;
            let relation = if *completion > read.invocation { "overlaps" } else { "precedes" };
            lines.push(format!(
                "Operation {index} {relation} the read, and moved {amount} from account {} to {}.",
                quoted(from),
                quoted(to)
            ));
            ops.push(index);
        }
        if recent.len() > MAX_EXAMPLES {
            lines.push(format!("Not shown: {} more of the recent transfers.", recent.len() - MAX_EXAMPLES));
        }
        lines
    }

    /// Returns the successful transfers that overlap `read` or the time since the last read with the right total. Each
    /// comes with the position of its completion, and the transfer that began last comes first.
    fn recent_transfers(&self, read: &Read<'_>) -> Vec<(usize, BankTransfer<'a>)> {
        let last_right = self.reads.iter().rfind(|it| it.completion < read.invocation && it.total == self.total());
        let since = last_right.map_or(0, |it| it.invocation);

        let mut recent = Vec::new();
        for (invocation, op) in transfers(self.history).take_while(|(invocation, _)| *invocation < read.completion) {
            let Some(completion) = acknowledgment(self.history, invocation) else { continue };
            if completion > since
                && let Some(transfer) = transfer(&op.value)
            {
                recent.push((completion, transfer));
            }
        }
        recent.reverse();
        recent
    }
}

impl BankReport {
    /// Returns the number of reads that have this error.
    fn count(&self, anomaly: Anomaly) -> usize {
        self.errors.iter().filter(|(_, other)| *other == anomaly).count()
    }
}

fn total_to_edn(total: i128) -> Value {
    match i64::try_from(total) {
        Ok(small) => Value::Int(small),
        Err(_) => Value::Big(total.to_string().into()),
    }
}

impl CheckReport for BankReport {
    fn verdict(&self) -> Verdict {
        Verdict::of_findings(!self.errors.is_empty(), self.gap.is_some())
    }

    fn to_edn(&self) -> Value {
        let counts = self.examples.keys().map(|anomaly| {
            let count = Value::count(self.count(*anomaly));
            (anomaly.name(), Value::record([("count", count)]))
        });
        Value::record([
            ("valid?", self.verdict().to_value()),
            ("total", self.total.map_or(Value::Nil, total_to_edn)),
            ("read-count", Value::count(self.read_count)),
            ("error-count", Value::count(self.errors.len())),
            ("errors", Value::record(counts)),
            in_words(&self.paragraphs()),
        ])
    }

    fn violations(&self) -> Vec<Violation> {
        if self.errors.is_empty()
            && let Some(reason) = self.gap
        {
            return vec![Violation::unchecked("the total", reason)];
        }

        let mut violations = Vec::new();
        for (&anomaly, examples) in &self.examples {
            let title = &examples.first().expect("the first read with an anomaly is explained").title;
            let count = self.count(anomaly);
            let sentence =
                if count == 1 { title.clone() } else { format!("{title} ({count} reads have this anomaly)") };
            violations.push(Violation { anomaly: AnomalyKind::Bank(anomaly), count, sentence });
        }
        violations
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.examples.values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests;
