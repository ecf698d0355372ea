//! A pool of values of many types. A value is reused for the next request for its type, so a warm pool never allocates.

use std::any::TypeId;
use std::rc::Rc;

/// The values of all types that implement the trait `T`.
pub(super) struct Pool<T: ?Sized> {
    entries: Vec<Entry<T>>,
    /// One list for each type. A program has few types, so the search is linear.
    free_lists: Vec<FreeList>,
}

struct Entry<T: ?Sized> {
    value: Rc<T>,
    /// The index of the free list for the value's type.
    free_list: usize,
}

/// The indices of the unused values of one type.
struct FreeList {
    type_id: TypeId,
    indices: Vec<usize>,
}

impl<T: ?Sized> Default for Pool<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), free_lists: Vec::new() }
    }
}

impl<T: ?Sized> Pool<T> {
    /// Returns an unused value of type `V`. If there is none, `create` makes one from its index.
    #[inline]
    pub(super) fn acquire<V: 'static>(&mut self, create: impl FnOnce(usize) -> Rc<T>) -> Rc<T> {
        let type_id = TypeId::of::<V>();
        let index = match self.take_unused(type_id) {
            Some(index) => index,
            None => self.add(type_id, create(self.entries.len())),
        };
        Rc::clone(self.get(index))
    }

    #[inline]
    fn take_unused(&mut self, type_id: TypeId) -> Option<usize> {
        let list = self.free_lists.iter_mut().find(|list| list.type_id == type_id)?;
        list.indices.pop()
    }

    /// Adds a value that is in use, and returns its index.
    #[cold]
    fn add(&mut self, type_id: TypeId, value: Rc<T>) -> usize {
        let existing_list = self.free_lists.iter().position(|list| list.type_id == type_id);
        let free_list = existing_list.unwrap_or(self.free_lists.len());
        if existing_list.is_none() {
            self.free_lists.push(FreeList { type_id, indices: Vec::new() });
        }

        self.entries.push(Entry { value, free_list });
        self.entries.len() - 1
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> &Rc<T> {
        &self.entries[index].value
    }

    /// Marks a value as unused.
    #[inline]
    pub(super) fn release(&mut self, index: usize) {
        let free_list = self.entries[index].free_list;
        self.free_lists[free_list].indices.push(index);
    }

    pub(super) fn in_use(&self) -> usize {
        let unused: usize = self.free_lists.iter().map(|list| list.indices.len()).sum();
        self.entries.len() - unused
    }
}
