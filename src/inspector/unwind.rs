//! Walks a stack of compiled code with the call frame information in `.eh_frame` and `.debug_frame`.
//!
//! The walk ends at the first frame that the tables do not describe with simple rules, such as a signal handler's.

use gimli::{CfaRule, Register, RegisterRule, UnwindTableRow};

use crate::image::Images;
use crate::process::Process;
use crate::registers::{self, RETURN_ADDRESS, Registers, STACK_POINTER};
use crate::{Frame, MAX_FRAMES};

/// The bits of a return address that are not a pointer authentication code.
const ADDRESS_MASK: u64 = (1 << 48) - 1;

/// Returns the frames of a stack that have a source line, innermost first. The walk ends early at code that is in no
/// readable file, or whose caller the unwind tables cannot find.
pub(crate) fn frames(process: &Process, images: &mut Images, mut registers: Registers) -> Vec<Frame> {
    let mut frames = Vec::new();
    for _ in 0..MAX_FRAMES {
        let Some(mapping) = process.mapping_at(registers.instruction) else { break };
        let Ok(loaded) = images.load(process, mapping) else { break };
        let address = loaded.linked_address(registers.instruction);
        let calls = loaded.image.frames(address);
        frames.extend_from_slice(&calls);

        if calls.last().is_some_and(ends_goroutine_stack) {
            break;
        }
        let Some(rules) = loaded.image.unwind_tables().rules_at(address) else { break };
        let Some(caller) = caller_registers(process, &registers, &rules) else { break };
        registers = caller;
    }
    frames
}

/// Returns whether a frame is the outermost of a goroutine. Its unwind rules describe a caller that does not exist.
fn ends_goroutine_stack(frame: &Frame) -> bool {
    frame.function.starts_with("runtime.goexit")
}

/// Applies the rules for a frame to its registers. Returns the registers of its caller.
fn caller_registers(process: &Process, registers: &Registers, rules: &UnwindTableRow<usize>) -> Option<Registers> {
    let CfaRule::RegisterAndOffset { register, offset } = rules.cfa() else { return None };
    let frame_address = registers.get(register.0)?.wrapping_add_signed(*offset);
    let restored = |number| value_in_caller(process, registers, rules, frame_address, number);

    let return_address = restored(RETURN_ADDRESS)? & ADDRESS_MASK;
    // DWARF defines the frame's address as the caller's stack pointer.
    let mut caller = Registers::of_caller(return_address, frame_address);
    for number in (0..registers::COUNT).filter(|number| ![STACK_POINTER, RETURN_ADDRESS].contains(number)) {
        caller.set(number, restored(number));
    }
    Some(caller)
}

/// Returns the value that the register `number` has in the caller of the frame at `frame_address`, if it is known.
fn value_in_caller(
    process: &Process,
    registers: &Registers,
    rules: &UnwindTableRow<usize>,
    frame_address: u64,
    number: u16,
) -> Option<u64> {
    match rules.register(Register(number)) {
        // A function has no rule for the registers that it does not save.
        None | Some(RegisterRule::Undefined | RegisterRule::SameValue) => registers.get(number),
        Some(RegisterRule::Offset(offset)) => {
            process.read(frame_address.wrapping_add_signed(offset)).map(u64::from_ne_bytes).ok()
        }
        Some(RegisterRule::Register(Register(other))) => registers.get(other),
        _ => None,
    }
}
