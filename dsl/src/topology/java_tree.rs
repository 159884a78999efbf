//! A set that iterates as `java.util.TreeSet` does even if the comparator's results change between insertions.
//!
//! Java's `Topology.describe()` sorts parents and children by their number of descendants, while it is still counting
//! them. The order therefore depends on the shape of the red-black tree at each insertion. Users compare the
//! description in tests, so the tree is reproduced exactly.
use std::cmp::Ordering;

/// A red-black tree that is balanced as Java's is. Links are indices into `nodes`.
#[derive(Clone, Default)]
pub(super) struct JavaTree {
    nodes: Vec<TreeNode>,
    root: Option<usize>,
}

#[derive(Clone, Copy)]
struct TreeNode {
    item: usize,
    /// The left and the right child.
    children: [Option<usize>; 2],
    parent: Option<usize>,
    red: bool,
}

impl JavaTree {
    /// Inserts an item unless the search path contains an equal one.
    pub(super) fn insert(&mut self, item: usize, compare: impl Fn(usize, usize) -> Ordering) {
        let (mut parent, mut right, mut index) = (None, false, self.root);
        while let Some(node) = self.node(index).copied() {
            parent = index;
            match compare(item, node.item) {
                Ordering::Less => right = false,
                Ordering::Greater => right = true,
                Ordering::Equal => return,
            }
            index = self.child(index, right);
        }
        let new = Some(self.nodes.len());
        self.nodes.push(TreeNode {
            item,
            children: [None; 2],
            parent,
            red: true,
        });
        if parent.is_none() {
            self.root = new;
        }
        self.set_child(parent, right, new);
        self.balance(new);
    }

    /// Returns the items in the order of their insertion.
    pub(super) fn items(&self) -> impl Iterator<Item = usize> {
        self.nodes.iter().map(|node| node.item)
    }

    pub(super) fn in_order(&self) -> Vec<usize> {
        let (mut out, mut stack, mut index) = (Vec::new(), Vec::new(), self.root);
        loop {
            while index.is_some() {
                stack.push(index);
                index = self.child(index, false);
            }
            let Some(top) = stack.pop() else { return out };
            out.extend(self.node(top).map(|n| n.item));
            index = self.child(top, true);
        }
    }

    fn node(&self, index: Option<usize>) -> Option<&TreeNode> {
        self.nodes.get(index?)
    }

    fn node_mut(&mut self, index: Option<usize>) -> Option<&mut TreeNode> {
        self.nodes.get_mut(index?)
    }

    fn parent(&self, index: Option<usize>) -> Option<usize> {
        self.node(index)?.parent
    }

    fn child(&self, index: Option<usize>, right: bool) -> Option<usize> {
        self.node(index)?.children[usize::from(right)]
    }

    fn is_red(&self, index: Option<usize>) -> bool {
        self.node(index).is_some_and(|n| n.red)
    }

    fn set_red(&mut self, index: Option<usize>, red: bool) {
        if let Some(node) = self.node_mut(index) {
            node.red = red;
        }
    }

    fn set_child(&mut self, index: Option<usize>, right: bool, child: Option<usize>) {
        if let Some(node) = self.node_mut(index) {
            node.children[usize::from(right)] = child;
        }
    }

    fn set_parent(&mut self, index: Option<usize>, parent: Option<usize>) {
        if let Some(node) = self.node_mut(index) {
            node.parent = parent;
        }
    }

    fn balance(&mut self, mut index: Option<usize>) {
        while index.is_some() && index != self.root && self.is_red(self.parent(index)) {
            let grandparent = self.parent(self.parent(index));
            let parent_is_right = self.child(grandparent, true) == self.parent(index);
            let uncle = self.child(grandparent, !parent_is_right);
            if self.is_red(uncle) {
                self.set_red(self.parent(index), false);
                self.set_red(uncle, false);
                self.set_red(grandparent, true);
                index = grandparent;
            } else {
                if self.child(self.parent(index), !parent_is_right) == index {
                    index = self.parent(index);
                    self.rotate(index, parent_is_right);
                }
                let parent = self.parent(index);
                let grandparent = self.parent(parent);
                self.set_red(parent, false);
                self.set_red(grandparent, true);
                self.rotate(grandparent, !parent_is_right);
            }
        }
        self.set_red(self.root, false);
    }

    fn rotate(&mut self, index: Option<usize>, to_right: bool) {
        let new_parent = self.child(index, !to_right);
        let moved = self.child(new_parent, to_right);
        let parent = self.parent(index);
        self.set_child(index, !to_right, moved);
        self.set_parent(moved, index);
        self.set_parent(new_parent, parent);
        if parent.is_none() {
            self.root = new_parent;
        } else {
            let was_right = self.child(parent, true) == index;
            self.set_child(parent, was_right, new_parent);
        }
        self.set_child(new_parent, to_right, index);
        self.set_parent(index, new_parent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_comparator_yields_sorted_unique_items() {
        let mut tree = JavaTree::default();
        for item in [5, 3, 9, 1, 4, 7, 8, 2, 6, 0, 5] {
            tree.insert(item, |a, b| a.cmp(&b));
        }
        assert_eq!(tree.in_order(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    }

    #[test]
    fn ascending_inserts_balance_as_in_java() {
        let mut tree = JavaTree::default();
        for item in 0..8 {
            tree.insert(item, |a, b| a.cmp(&b));
        }
        assert_eq!(tree.node(tree.root).map(|n| n.item), Some(3));
    }
}
