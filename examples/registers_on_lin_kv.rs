//! Serves the lin-kv workload from the lin-kv service.

use gossip_gloomers::prelude::*;

/// A client of this workload waits for only 1 s.
const POLICY: Policy = Policy::within(Duration::from_millis(700));

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Read { key: u64 },
    Write { key: u64, value: i64 },
    Cas { key: u64, from: i64, to: i64 },
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::enum_variant_names, reason = "the protocol names the replies")]
enum Reply {
    ReadOk { value: i64 },
    WriteOk,
    CasOk,
}

#[derive(Default)]
struct Registers;

impl AsyncNode for Registers {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        let store = LIN_KV.with_policy(POLICY);
        match request {
            Request::Read { key } => {
                let value = node.read(store, key).await?.ok_or(ErrorCode::KEY_DOES_NOT_EXIST)?;
                node.reply(Reply::ReadOk { value })
            }
            Request::Write { key, value } => {
                node.write(store, key, value).await?;
                node.reply(Reply::WriteOk)
            }
            Request::Cas { key, from, to } => match node.cas(store, key, from, to, IfMissing::Fail).await? {
                Swap::Done => node.reply(Reply::CasOk),
                Swap::Differs => Err(Error::new(ErrorCode::PRECONDITION_FAILED, "the value differs")),
                Swap::Absent => Err(Error::new(ErrorCode::KEY_DOES_NOT_EXIST, "no such key")),
            },
        }
    }
}

fn main() -> ExitCode {
    Registers::main()
}
