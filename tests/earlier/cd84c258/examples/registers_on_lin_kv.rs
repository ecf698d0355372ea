//! Serves the lin-kv workload from the lin-kv service.

use gossip_gloomers::prelude::*;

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
        match request {
            Request::Read { key } => {
                let value = node.read(LIN_KV, key).await?.ok_or(ErrorCode::KEY_DOES_NOT_EXIST)?;
                node.reply(Reply::ReadOk { value })
            }
            Request::Write { key, value } => {
                node.write(LIN_KV, key, value).await?;
                node.reply(Reply::WriteOk)
            }
            Request::Cas { key, from, to } => match node.cas_with(LIN_KV, key, from, to, IfMissing::Fail).await? {
                Swap::Done => node.reply(Reply::CasOk),
                Swap::Differs => Err(Error::new(ErrorCode::PRECONDITION_FAILED, "the value differs")),
                Swap::Absent => Err(Error::new(ErrorCode::KEY_DOES_NOT_EXIST, "no such key")),
            },
        }
    }
}

fn main() -> ExitCode {
    tasks::main::<Registers>()
}
