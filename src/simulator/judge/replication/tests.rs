//! Tests how much evidence the check of replication needs.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::check::testing::history;

use super::*;
use crate::runner::RequestRecord;
use crate::workload::WorkloadKind;

/// A test of two nodes. n0 has written 1 to key 1, and n1 has written 2 to key 2. n1 then reads both values.
struct Case {
    /// The number of reads of key 2 on n0, and their result.
    reads_on_n0: (usize, &'static str),
    /// The value of key 2 on n0 and on n1 after the test.
    final_values: [Option<i64>; 2],
    /// The time from n1's write to the end of the main phase.
    time_after_write: Duration,
}

const ONE_DIRECTION: Case =
    Case { reads_on_n0: (MIN_READS, "nil"), final_values: [None, Some(2)], time_after_write: MIN_TIME_TO_REPLICATE };

impl Case {
    fn history(&self) -> History {
        let (count, result) = self.reads_on_n0;
        let read = ["0 invoke txn [[:r 2 nil]]".to_owned(), format!("0 ok txn [[:r 2 {result}]]")];
        let start = [
            "0 invoke txn [[:w 1 1]]",
            "0 ok txn [[:w 1 1]]",
            "1 invoke txn [[:w 2 2]]",
            "1 ok txn [[:w 2 2]]",
            "1 invoke txn [[:r 1 nil] [:r 2 nil]]",
            "1 ok txn [[:r 1 1] [:r 2 2]]",
        ];
        let reads = std::iter::repeat_n(&read, count).flatten().map(String::as_str);
        history(&start.into_iter().chain(reads).collect::<Vec<_>>())
    }

    fn verdict(&self) -> Verdict {
        let request = |node, sent| RequestRecord {
            node: Some(node),
            f: Some("txn"),
            is_write: true,
            sent,
            ended: sent,
            result: RequestResult::Success,
        };
        // n0 has had more time than n1.
        let write_time = Duration::from_secs(10);
        let requests =
            vec![request(0, Duration::ZERO), request(1, write_time), request(0, write_time + self.time_after_write)];

        let mut outcome = Outcome { history: self.history(), ..Outcome::default() };
        outcome.requests = RequestLog { main_phase: requests.len(), requests, ..RequestLog::default() };
        outcome.counts.servers.send = 1;
        outcome.extended.final_registers =
            [0, 1].map(|node| FinalRegister { node, key: 2, value: self.final_values[node] }).to_vec();

        let nodes = TestConfig::numbered_nodes(2);
        let config =
            TestConfig { workload: WorkloadKind::TxnRwRegister, nodes, concurrency: 2, ..TestConfig::default() };
        check(&outcome, &config).verdict()
    }
}

#[test]
fn a_node_fails_only_after_enough_reads_on_other_nodes_and_enough_time_of_its_own() {
    assert_eq!(ONE_DIRECTION.verdict(), Verdict::False);
    assert_eq!(Case { reads_on_n0: (MIN_READS - 1, "nil"), ..ONE_DIRECTION }.verdict(), Verdict::True);
    let too_little_time = MIN_TIME_TO_REPLICATE.saturating_sub(Duration::from_millis(1));
    assert_eq!(Case { time_after_write: too_little_time, ..ONE_DIRECTION }.verdict(), Verdict::Unknown);
}

#[test]
fn a_write_is_replicated_if_another_node_has_read_it_or_has_it_after_the_test() {
    assert_eq!(Case { reads_on_n0: (MIN_READS, "2"), ..ONE_DIRECTION }.verdict(), Verdict::True);
    assert_eq!(Case { final_values: [Some(2); 2], ..ONE_DIRECTION }.verdict(), Verdict::True);
}

#[test]
fn a_node_whose_writes_were_all_overwritten_may_have_replicated_them() {
    assert_eq!(Case { final_values: [Some(7); 2], ..ONE_DIRECTION }.verdict(), Verdict::True);
}
