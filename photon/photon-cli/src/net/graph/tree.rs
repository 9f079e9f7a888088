//! The picture as a tree, for a terminal.

use super::{cards::Card, text::plain};

/// One line for each thing, without a last line end.
pub(super) fn draw(cards: &[Card]) -> String {
    let lines = cards.iter().flat_map(|card| {
        let own = (card.depth, line(&card.title, &card.note));
        let inner = card.lines.iter().map(|(name, said)| (card.depth + 1, line(name, said)));
        [own].into_iter().chain(inner)
    });
    let lines: Vec<(usize, String)> = lines.collect();
    let branches = (0..lines.len()).map(|place| format!("{}{}", branch(&lines, place), lines[place].1));
    branches.collect::<Vec<_>>().join("\n")
}

fn line(name: &str, said: &str) -> String {
    plain(format!("{name}  {said}").trim_end())
}

/// What leads to a line from those that it is within.
fn branch(lines: &[(usize, String)], place: usize) -> String {
    let depth = lines[place].0;
    let goes_on = |level: usize| {
        let next = lines[place + 1..].iter().find(|(other, _)| *other <= level);
        next.is_some_and(|(other, _)| *other == level)
    };
    let part = |level| match (level == depth, goes_on(level)) {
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
    use crate::net::graph::{cards::Cards, examples::picture};

    #[test]
    fn tree_has_everything_once() {
        expect![[r#"
            outside
            └─ office  203.0.113.0/24, external, lan VLAN 7
               └─ 203.0.113.10  is web-1
            edge  router, at 203.0.113.9 in office
            ├─ db  10.0.2.0/24
            │  └─ db-1  10.0.2.5 plugged in nowhere
            └─ shop  10.0.1.0/24
               ├─ <b>&  10.0.1.6 off
               └─ web-1  10.0.1.5 on host-1
            inner  router
            alone  10.0.3.0/24
            dropped packets  by machine
            └─ host-1  refused_in 7"#]]
        .assert_eq(&draw(&Cards::from(&picture()).cards));
    }

    #[test]
    fn names_do_nothing_to_the_terminal() {
        let card = Card { title: "a\u{1b}[2Jb\n".to_owned(), ..Card::default() };
        assert_eq!(draw(&[card]), "a\u{fffd}[2Jb");
    }
}
