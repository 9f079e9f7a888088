//! Renders the topology as a text tree for a terminal.

use super::{cards::Card, text::sanitize};

/// Renders one line per resource, without a trailing newline.
pub(super) fn draw(cards: &[Card]) -> String {
    let lines = cards.iter().flat_map(|card| {
        let title = (card.depth, line(&card.title, &card.note));
        let children = card.lines.iter().map(|(name, detail)| (card.depth + 1, line(name, detail)));
        [title].into_iter().chain(children)
    });
    let lines: Vec<(usize, String)> = lines.collect();
    let branches =
        (0..lines.len()).map(|index| format!("{}{}", branch_prefix(&lines, index), lines[index].1));
    branches.collect::<Vec<_>>().join("\n")
}

fn line(name: &str, detail: &str) -> String {
    sanitize(format!("{name}  {detail}").trim_end())
}

/// Returns the box-drawing prefix that connects a line to its ancestors.
fn branch_prefix(lines: &[(usize, String)], index: usize) -> String {
    let depth = lines[index].0;
    let has_next_sibling = |level: usize| {
        let next = lines[index + 1..].iter().find(|(other, _)| *other <= level);
        next.is_some_and(|(other, _)| *other == level)
    };
    let part = |level| match (level == depth, has_next_sibling(level)) {
        (true, true) => "├─ ",
        (true, false) => "└─ ",
        (false, true) => "│  ",
        (false, false) => "   ",
    };
    (1..=depth).map(part).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::net::graph::{cards::Cards, examples::example_topology};

    #[test]
    fn tree_lists_each_resource_once() {
        expect![[r#"
            outside
            └─ office  203.0.113.0/24, external, lan VLAN 7
               └─ 203.0.113.10  is web-1
            edge  router, at 203.0.113.9 in office
            ├─ db  10.0.2.0/24
            │  └─ db-1  10.0.2.5 not attached
            └─ shop  10.0.1.0/24
               ├─ <b>&  10.0.1.6 off
               └─ web-1  10.0.1.5 on host-1
            inner  router
            alone  10.0.3.0/24
            dropped packets  by node
            └─ host-1  refused_in 7"#]]
        .assert_eq(&draw(&Cards::from(&example_topology()).cards));
    }

    #[test]
    fn control_characters_are_replaced() {
        let card = Card { title: "a\u{1b}[2Jb\n".to_owned(), ..Card::default() };
        assert_eq!(draw(&[card]), "a\u{fffd}[2Jb");
    }
}
