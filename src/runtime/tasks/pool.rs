//! A pool of values of many types. A value is reused for the next request for its type, so a warm pool never allocates.

use std::any::TypeId;
use std::rc::Rc;

/// The values of all types that implement the trait `T`.
pub(super) struct Pool<T: ?Sized> {
    /// Each value, with the index of its type in `free`.
    values: Vec<(Rc<T>, usize)>,
    /// The indices of the unused values of each type. A program has few types, so the search is linear.
    free: Vec<(TypeId, Vec<usize>)>,
    in_use: usize,
}

impl<T: ?Sized> Default for Pool<T> {
    fn default() -> Self {
        Self { values: Vec::new(), free: Vec::new(), in_use: 0 }
    }
}

impl<T: ?Sized> Pool<T> {
    /// Returns an unused value of type `V`. If there is none, `create` makes one from its index.
    #[inline]
    pub(super) fn acquire<V: 'static>(&mut self, create: impl FnOnce(usize) -> Rc<T>) -> Rc<T> {
        self.in_use += 1;
        let unused = self.free.iter_mut().find(|(id, _)| *id == TypeId::of::<V>()).and_then(|(_, free)| free.pop());
        let index = unused.unwrap_or_else(|| self.add(TypeId::of::<V>(), create(self.values.len())));
        Rc::clone(self.get(index))
    }

    #[cold]
    fn add(&mut self, id: TypeId, value: Rc<T>) -> usize {
        let kind = self.free.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
            self.free.push((id, Vec::new()));
            self.free.len() - 1
        });
        self.values.push((value, kind));
        self.values.len() - 1
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> &Rc<T> {
        &self.values[index].0
    }

    /// Marks a value as unused.
    #[inline]
    pub(super) fn release(&mut self, index: usize) {
        self.in_use -= 1;
        self.free[self.values[index].1].1.push(index);
    }

    pub(super) const fn in_use(&self) -> usize {
        self.in_use
    }
}
