//! Reads the call frame information in `.eh_frame` and `.debug_frame`.

use gimli::{
    BaseAddresses, CieOrFde, DebugFrame, EhFrame, EndianRcSlice, FrameDescriptionEntry, NativeEndian, UnwindContext,
    UnwindSection, UnwindTableRow,
};

/// The contents of one section of an ELF file.
pub(crate) type Section = EndianRcSlice<NativeEndian>;

/// One section of call frame information.
struct Table<S> {
    section: S,
    bases: BaseAddresses,
    /// The description of each function, in order of their addresses.
    functions: Vec<FrameDescriptionEntry<Section>>,
}

impl<S: UnwindSection<Section>> Table<S> {
    /// Indexes the functions of a section. Skips malformed descriptions, and stops at the first unreadable entry.
    fn new(section: S, bases: BaseAddresses) -> Self {
        let mut functions = Vec::new();
        let mut entries = section.entries(&bases);
        while let Ok(Some(entry)) = entries.next() {
            if let CieOrFde::Fde(partial) = entry
                && let Ok(function) = partial.parse(S::cie_from_offset)
            {
                functions.push(function);
            }
        }
        functions.sort_by_key(FrameDescriptionEntry::initial_address);
        Self { section, bases, functions }
    }

    /// Returns the unwind rules at `address`, or `None` if no readable description covers it.
    fn rules_at(&self, address: u64) -> Option<UnwindTableRow<usize>> {
        let first_above = self.functions.partition_point(|function| function.initial_address() <= address);
        let nearest = self.functions[..first_above].last()?;
        let mut context = UnwindContext::new();
        nearest.unwind_info_for_address(&self.section, &self.bases, &mut context, address).ok().cloned()
    }
}

/// The call frame information of one image.
pub(crate) struct UnwindTables {
    eh_frame: Table<EhFrame<Section>>,
    debug_frame: Table<DebugFrame<Section>>,
}

impl UnwindTables {
    pub(crate) fn new(eh_frame: Section, eh_frame_address: u64, debug_frame: Section) -> Self {
        Self {
            eh_frame: Table::new(eh_frame.into(), BaseAddresses::default().set_eh_frame(eh_frame_address)),
            debug_frame: Table::new(debug_frame.into(), BaseAddresses::default()),
        }
    }

    /// Returns the rules for finding the caller of the code at `address`.
    pub(crate) fn rules_at(&self, address: u64) -> Option<UnwindTableRow<usize>> {
        self.eh_frame.rules_at(address).or_else(|| self.debug_frame.rules_at(address))
    }
}
