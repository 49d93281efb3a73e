//! Sets of fields, as trees of path elements.
//!
//! Membership of a path is independent of the paths below it: a manager can own a list item without owning the item's
//! fields. The root path, which is the whole object, is never in a set.

use std::{cmp::Ordering, collections::BTreeMap};

use super::path::PathElement;

/// A set of paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Sorted by element, without duplicates and without empty nodes.
    nodes: Vec<(PathElement, Node)>,
}

/// Members of a set at and below one element.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// True if the path that ends here is in the set.
    pub member: bool,
    /// Members below this element.
    pub children: FieldSet,
}

impl Node {
    /// Returns a node for the path that ends here, with nothing below.
    pub fn leaf() -> Self {
        Self {
            member: true,
            children: FieldSet::default(),
        }
    }

    /// True if the node holds no path.
    pub fn is_empty(&self) -> bool {
        !self.member && self.children.is_empty()
    }
}

impl FieldSet {
    /// Makes a set from nodes in any order. The last node of an element wins.
    pub fn from_nodes(mut nodes: Vec<(PathElement, Node)>) -> Self {
        nodes.retain(|(_, node)| !node.is_empty());
        if !nodes.is_sorted_by(|(one, _), (two, _)| one < two) {
            nodes.sort_by(|(one, _), (two, _)| one.cmp(two));
            nodes.reverse();
            nodes.dedup_by(|(one, _), (two, _)| one == two);
            nodes.reverse();
        }
        Self { nodes }
    }

    /// Makes a set from paths.
    pub fn of_paths(paths: &[&[PathElement]]) -> Self {
        let mut set = Self::default();
        for path in paths {
            set.insert(path);
        }
        set
    }

    /// True if the set has no paths.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the number of paths.
    pub fn len(&self) -> usize {
        let nodes = self.nodes.iter();
        nodes
            .map(|(_, node)| usize::from(node.member) + node.children.len())
            .sum()
    }

    /// Returns the first level of the tree, in order.
    pub fn nodes(&self) -> &[(PathElement, Node)] {
        &self.nodes
    }

    /// Returns the members at and below an element.
    pub fn node(&self, element: &PathElement) -> Option<&Node> {
        let found = self.nodes.binary_search_by(|(present, _)| present.cmp(element));
        found.ok().map(|index| &self.nodes[index].1)
    }

    /// Returns the members at and below a field.
    pub fn field(&self, name: &str) -> Option<&Node> {
        let order = |element: &PathElement| match element {
            PathElement::Field(present) => present.as_ref().cmp(name),
            // List items sort after all fields.
            PathElement::Key(_) | PathElement::Value(_) | PathElement::Index(_) => Ordering::Greater,
        };
        let found = self.nodes.binary_search_by(|(present, _)| order(present));
        found.ok().map(|index| &self.nodes[index].1)
    }

    /// True if the first level contains a list item.
    pub fn has_items(&self) -> bool {
        // List items sort last.
        let last = self.nodes.last();
        last.is_some_and(|(element, _)| !matches!(element, PathElement::Field(_)))
    }

    /// True if the path is in the set. The empty path never is.
    pub fn has(&self, path: &[PathElement]) -> bool {
        match path {
            [] => false,
            [last] => self.node(last).is_some_and(|node| node.member),
            [first, rest @ ..] => self.node(first).is_some_and(|node| node.children.has(rest)),
        }
    }

    /// Adds a path, but not its parents.
    pub fn insert(&mut self, path: &[PathElement]) {
        let [first, rest @ ..] = path else { return };
        let found = self.nodes.binary_search_by(|(present, _)| present.cmp(first));
        let index = found.unwrap_or_else(|index| {
            self.nodes.insert(index, (first.clone(), Node::default()));
            index
        });
        let node = &mut self.nodes[index].1;
        if rest.is_empty() {
            node.member = true;
        } else {
            node.children.insert(rest);
        }
    }

    /// Returns the paths that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut union = self.clone();
        union.add(other);
        union
    }

    /// Returns the paths that are in any of the sets. Adding many sets one by one would take quadratic time.
    pub fn union_of(sets: &[&Self]) -> Self {
        if let [only] = *sets {
            return only.clone();
        }
        let mut by_element: BTreeMap<&PathElement, (bool, Vec<&Self>)> = BTreeMap::new();
        for (element, node) in sets.iter().flat_map(|set| set.nodes()) {
            let (member, children) = by_element.entry(element).or_default();
            *member |= node.member;
            children.push(&node.children);
        }
        let nodes = by_element.into_iter().map(|(element, (member, children))| {
            let children = Self::union_of(&children);
            (element.clone(), Node { member, children })
        });
        Self { nodes: nodes.collect() }
    }

    /// Adds all paths of another set.
    pub fn add(&mut self, other: &Self) {
        let mut missing = Vec::new();
        for (element, theirs) in &other.nodes {
            match self.nodes.binary_search_by(|(present, _)| present.cmp(element)) {
                Ok(index) => {
                    let node = &mut self.nodes[index].1;
                    node.member |= theirs.member;
                    node.children.add(&theirs.children);
                }
                Err(index) => missing.push((index, (element.clone(), theirs.clone()))),
            }
        }
        // Single insertions would move the later nodes again for each new one.
        let Some(mut position) = missing.first().map(|(index, _)| *index) else {
            return;
        };
        let mut later = self.nodes.split_off(position).into_iter();
        for (index, node) in missing {
            self.nodes.extend(later.by_ref().take(index.saturating_sub(position)));
            self.nodes.push(node);
            position = index;
        }
        self.nodes.extend(later);
    }

    /// Returns the paths that are in both sets. The cost follows the smaller set.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        if self.nodes.len() > other.nodes.len() {
            return other.intersection(self);
        }
        let common = self.nodes.iter().filter_map(|(element, ours)| {
            let theirs = other.node(element)?;
            let node = Node {
                member: ours.member && theirs.member,
                children: ours.children.intersection(&theirs.children),
            };
            Some((element.clone(), node))
        });
        Self::from_nodes(common.collect())
    }

    /// Returns the paths that are only in this set.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let mut difference = self.clone();
        difference.subtract(other);
        difference
    }

    /// Removes all paths of another set.
    pub fn subtract(&mut self, other: &Self) {
        self.nodes.retain_mut(|(element, node)| {
            if let Some(theirs) = other.node(element) {
                node.member &= !theirs.member;
                node.children.subtract(&theirs.children);
            }
            !node.is_empty()
        });
    }

    /// Returns the paths that are neither in `other` nor below a path in `other`.
    #[must_use]
    pub fn difference_below(&self, other: &Self) -> Self {
        let left = self.nodes.iter().filter_map(|(element, ours)| {
            let node = match other.node(element) {
                Some(theirs) if theirs.member => return None,
                Some(theirs) => Node {
                    member: ours.member,
                    children: ours.children.difference_below(&theirs.children),
                },
                None => ours.clone(),
            };
            Some((element.clone(), node))
        });
        Self::from_nodes(left.collect())
    }

    /// Returns the paths at and below one element.
    #[must_use]
    pub fn only(&self, element: &PathElement) -> Self {
        let node = self.node(element).cloned();
        Self::from_nodes(node.map(|node| (element.clone(), node)).into_iter().collect())
    }

    /// Returns the paths outside of one element.
    #[must_use]
    pub fn without(mut self, element: &PathElement) -> Self {
        self.nodes.retain(|(present, _)| present != element);
        self
    }

    /// Returns every path, in order. Each has its own copy of the elements above it.
    pub fn paths(&self) -> Vec<Vec<PathElement>> {
        let mut paths: Vec<Vec<PathElement>> = Vec::new();
        self.each_path(|path| paths.push(path.iter().copied().cloned().collect()));
        paths
    }

    /// Calls `visit` with every path, in order.
    pub fn each_path(&self, mut visit: impl FnMut(&[&PathElement])) {
        self.visit_below(&mut Vec::new(), &mut visit);
    }

    fn visit_below<'a>(&'a self, prefix: &mut Vec<&'a PathElement>, visit: &mut impl FnMut(&[&PathElement])) {
        for (element, node) in &self.nodes {
            prefix.push(element);
            if node.member {
                visit(prefix.as_slice());
            }
            node.children.visit_below(prefix, visit);
            prefix.pop();
        }
    }
}

/// Makes a set from list items in any order. Items with the same name become one leaf.
pub fn distinct_items(mut nodes: Vec<(PathElement, Node)>) -> FieldSet {
    nodes.sort_by(|(one, _), (two, _)| one.cmp(two));
    let mut distinct: Vec<(PathElement, Node)> = Vec::with_capacity(nodes.len());
    for (element, node) in nodes {
        match distinct.last_mut() {
            Some((last, node)) if *last == element => *node = Node::leaf(),
            _ => distinct.push((element, node)),
        }
    }
    FieldSet::from_nodes(distinct)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a set from dotted paths.
    fn set(paths: &[&'static str]) -> FieldSet {
        let mut set = FieldSet::default();
        for path in paths {
            let path: Vec<PathElement> = path.split('.').map(PathElement::known).collect();
            set.insert(&path);
        }
        set
    }

    #[test]
    fn sets_are_sets() {
        let one = set(&["a", "a.b", "a.c.d", "e"]);
        let two = set(&["a.b", "a.c", "e", "f.g"]);
        assert_eq!(one.union(&two), set(&["a", "a.b", "a.c", "a.c.d", "e", "f.g"]));
        assert_eq!(one.intersection(&two), set(&["a.b", "e"]));
        assert_eq!(one.difference(&two), set(&["a", "a.c.d"]));
        assert_eq!(two.difference(&one), set(&["a.c", "f.g"]));
        assert_eq!(one.difference_below(&two), set(&["a"]));
        assert_eq!(one.difference_below(&set(&["a"])), set(&["e"]));
        assert_eq!((one.len(), one.paths().len(), FieldSet::default().len()), (4, 4, 0));
        assert!(one.difference(&one).is_empty() && one.intersection(&FieldSet::default()).is_empty());
    }

    #[test]
    fn membership_is_of_the_path_alone() {
        let set = set(&["a.b.c"]);
        let path = |path: &'static str| path.split('.').map(PathElement::known).collect::<Vec<_>>();
        assert!(set.has(&path("a.b.c")));
        assert!(!set.has(&path("a.b")) && !set.has(&path("a.b.c.d")) && !set.has(&[]));
    }

    #[test]
    fn nodes_come_in_any_order() {
        let nodes = ["c", "a", "b", "a"].map(|name| (PathElement::known(name), Node::leaf()));
        assert_eq!(FieldSet::from_nodes(nodes.to_vec()), set(&["a", "b", "c"]));
        let empty = vec![(PathElement::known("a"), Node::default())];
        assert!(FieldSet::from_nodes(empty).is_empty());
    }

    #[test]
    fn parts_are_cut_out() {
        let all = set(&["status", "status.phase", "spec.a"]);
        let status = PathElement::known("status");
        assert_eq!(all.only(&status), set(&["status", "status.phase"]));
        assert_eq!(all.without(&status), set(&["spec.a"]));
    }

    #[test]
    fn added_nodes_get_their_place() {
        let union = set(&["b", "e", "f", "h"]).union(&set(&["a", "c", "d", "f", "g", "i"]));
        assert_eq!(union, set(&["a", "b", "c", "d", "e", "f", "g", "h", "i"]));
    }

    #[test]
    fn many_sets_are_united_at_once() {
        let (one, two, three) = (set(&["b.c", "d"]), set(&["b", "a"]), set(&["b.a", "d"]));
        let all = set(&["a", "b", "b.a", "b.c", "d"]);
        assert_eq!(FieldSet::union_of(&[&one, &two, &three]), all);
        assert!(FieldSet::union_of(&[]).is_empty());
    }
}
