//! The iterators of maps and sets. They are written out, because each of the standard adapters instantiates many functions.

use crate::map::{Position, successor};
use std::slice;

/// Some consecutive entries of a map.
pub struct Range<'a, K, V> {
    pub(crate) chunks: &'a [Vec<(K, V)>],
    pub(crate) front: Position,
    /// The position after the last entry.
    pub(crate) back: Position,
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.front == self.back {
            return None;
        }

        let (key, value) = &self.chunks[self.front.chunk].as_slice()[self.front.index];
        self.front = successor(self.chunks, self.front);
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front == self.back {
            return None;
        }

        if self.back.index == 0 {
            self.back.chunk -= 1;
            self.back.index = self.chunks[self.back.chunk].len();
        }
        self.back.index -= 1;
        let (key, value) = &self.chunks[self.back.chunk].as_slice()[self.back.index];
        Some((key, value))
    }
}

/// All entries of a map. Unlike a [`Range`], it knows their number.
pub struct Iter<'a, K, V> {
    pub(crate) range: Range<'a, K, V>,
    pub(crate) len: usize,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.len = self.len.saturating_sub(1);
        self.range.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.len = self.len.saturating_sub(1);
        self.range.next_back()
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

// Deriving `Clone` would require it of the keys and values.
impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { range: Range { ..self.range }, len: self.len }
    }
}

/// All entries of a map, with mutable values.
pub struct IterMut<'a, K, V> {
    pub(crate) chunk: slice::IterMut<'a, (K, V)>,
    pub(crate) rest: slice::IterMut<'a, Vec<(K, V)>>,
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.chunk.next() {
                return Some((key, value));
            }
            self.chunk = self.rest.next()?.iter_mut();
        }
    }
}

/// The mutable values of a map.
pub struct ValuesMut<'a, K, V>(pub(crate) IterMut<'a, K, V>);

impl<'a, K, V> Iterator for ValuesMut<'a, K, V> {
    type Item = &'a mut V;

    #[inline]
    fn next(&mut self) -> Option<&'a mut V> {
        if let Some((_, value)) = self.0.next() { Some(value) } else { None }
    }
}

/// The entries of a map that has been consumed.
pub type IntoIter<K, V> = std::vec::IntoIter<(K, V)>;

/// Defines an iterator over one field of the entries that another iterator yields.
macro_rules! projection {
    ($about:literal, $name:ident<$($life:lifetime)?>($entries:ty).$field:tt -> $item:ty) => {
        #[doc = $about]
        pub struct $name<$($life,)? K, V>(pub(crate) $entries);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            #[inline]
            fn next(&mut self) -> Option<$item> {
                if let Some(entry) = self.0.next() { Some(entry.$field) } else { None }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                Some(self.0.next_back()?.$field)
            }
        }

        impl<$($life,)? K, V> ExactSizeIterator for $name<$($life,)? K, V> {}

        impl<$($life,)? K, V> Clone for $name<$($life,)? K, V>
        where
            $entries: Clone,
        {
            fn clone(&self) -> Self {
                $name(self.0.clone())
            }
        }
    };
}

projection!("The keys of a map, or the items of a set.", Keys<'a>(Iter<'a, K, V>).0 -> &'a K);
projection!("The values of a map.", Values<'a>(Iter<'a, K, V>).1 -> &'a V);
projection!("The keys of a consumed map, or the items of a consumed set.", IntoKeys<>(IntoIter<K, V>).0 -> K);
