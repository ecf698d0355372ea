//! The code that the examples of [`Context`](super::Context) share.

/// Expands to the hidden lines at the start of an example. They open the body of a handler, which the example must
/// close. `test` is a [`TestNode`](crate::testing::TestNode) that has run this handler for one request of a client.
macro_rules! handler {
    () => {
        r#"# use gossip_gloomers_runtime::{prelude::*, testing::TestNode};
# use serde_json::json;
# #[derive(Default)]
# struct Counter { total: u64 }
# #[derive(Serialize, Deserialize)]
# #[serde(rename_all = "snake_case")]
# enum Request { Add { delta: u64 }, Read }
# #[derive(Serialize, Deserialize)]
# #[serde(rename_all = "snake_case")]
# enum Reply { AddOk, ReadOk { value: u64 } }
# impl AsyncNode for Counter {
#     type Request = Request;
#     async fn handle(node: &Context<Self>, _: Request) -> Result { example(node).await }
# }
# let mut test = TestNode::<Async<Counter>>::new("n1", &["n0", "n1", "n2"]);
# test.request("c1", Request::Read);
# async fn example(node: &Context<Counter>) -> Result {"#
    };
}

pub(super) use handler;
