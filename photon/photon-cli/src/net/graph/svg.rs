//! The picture as an SVG that stands alone: no fonts, scripts or links of others.
//!
//! Cards are as wide as their longest text, one below the other, and ties have lanes beside them. So no text meets another one or a line.

use super::{
    cards::{Card, Cards, Tie},
    text::{escaped, short, width},
};

// In pixels. Letters of 13 pixels are at most 8 wide in fonts where all are as wide.
const LETTER: usize = 8;
const LINE: usize = 20;
const PADDING: usize = 10;
const GAP: usize = 14;
const LANE: usize = 16;
const ARM: usize = 10;
const MARGIN: usize = 20;

/// Longest names and remarks, in letters.
const NAME_CHARS_MAX: usize = 40;
const SAID_CHARS_MAX: usize = 100;

/// They can be told from each other, and from light and dark grounds.
const COLOURS: [&str; 6] = ["#3b7dd8", "#c2571a", "#2f8f63", "#a24bc4", "#8a7420", "#d1447a"];

const STYLE: &str = "\
text { font: 13px ui-monospace, Menlo, Consolas, 'DejaVu Sans Mono', monospace; fill: #1a2027 }
.title { font-weight: bold }
.said { fill: #56606b }
.ground { fill: #ffffff }
.card { fill: #f3f5f8; stroke: #8a94a0 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6eaee }
  .said { fill: #a3adb8 }
  .ground { fill: #11151a }
  .card { fill: #1b2128; stroke: #6b7581 }
}";

/// Where a card is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    top: usize,
    height: usize,
}

/// A name, what is said of it, and how many letters before that begins.
type Row = (String, String, usize);

/// Draws the picture.
pub(super) fn draw(Cards { cards, ties, .. }: &Cards) -> String {
    let ties: Vec<&Tie> = ties.iter().filter(|tie| tie.len() > 1).collect();
    let (lanes, places) = (lanes(&ties), places(cards, &ties));
    let rows: Vec<Vec<Row>> = cards.iter().map(rows).collect();
    let letters = rows.iter().flatten().map(|(_, said, column)| column + width(said)).max();
    let wide = 2 * PADDING + LETTER * letters.unwrap_or_default();
    let count = lanes.iter().max().map_or(0, |last| last + 1);
    let left = MARGIN + LANE * count;
    let lines = lanes.iter().enumerate().map(|(number, lane)| {
        let x = MARGIN + LANE * (count - 1 - lane);
        draw_tie(&arms(&ties, number, &places), (x, left), COLOURS[number % COLOURS.len()])
    });
    let boxes = rows.iter().zip(&places).map(|(rows, place)| draw_card(rows, *place, (left, wide)));
    let parts: String = lines.chain(boxes).collect();
    let (full, high) =
        (left + wide + MARGIN, places.last().map_or(0, |last| last.top + last.height) + MARGIN);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{full}\" height=\"{high}\" viewBox=\"0 0 {full} {high}\">\n\
         <title>Networks</title>\n<style>\n{STYLE}\n</style>\n\
         <rect class=\"ground\" width=\"{full}\" height=\"{high}\"/>\n{parts}</svg>\n"
    )
}

fn places(cards: &[Card], ties: &[&Tie]) -> Vec<Place> {
    let mut top = MARGIN;
    let place = |(number, card): (usize, &Card)| {
        let texts = 2 * PADDING + LINE * (1 + card.lines.len());
        let place = Place { top, height: texts.max(ARM * (1 + ties_of(ties, number))) };
        top += place.height + GAP;
        place
    };
    cards.iter().enumerate().map(place).collect()
}

/// How many ties have a card.
fn ties_of(ties: &[&Tie], card: usize) -> usize {
    ties.iter().filter(|tie| tie.contains(&card)).count()
}

/// How far down a tie gets to each of its cards. No other one gets there at the same height.
fn arms(ties: &[&Tie], number: usize, places: &[Place]) -> Vec<usize> {
    let arm = |card: &usize| {
        let Place { top, height } = places[*card];
        top + height * (1 + ties_of(&ties[..number], *card)) / (1 + ties_of(ties, *card))
    };
    ties[number].iter().map(arm).collect()
}

/// The title of a card, and what is below it.
fn rows(card: &Card) -> Vec<Row> {
    let cut = |name: &str, said: &str| (short(name, NAME_CHARS_MAX), short(said, SAID_CHARS_MAX));
    let (title, note) = cut(&card.title, &card.note);
    let behind = width(&title) + 2;
    let lines: Vec<_> = card.lines.iter().map(|(name, said)| cut(name, said)).collect();
    let column = lines.iter().map(|(name, _)| width(name)).max().unwrap_or_default() + 2;
    let lines = lines.into_iter().map(|(name, said)| (name, said, column));
    [(title, note, behind)].into_iter().chain(lines).collect()
}

/// The lane of each tie, counted from the cards. Ties that are beside each other do not share one.
fn lanes(ties: &[&Tie]) -> Vec<usize> {
    let mut taken: Vec<Vec<&Tie>> = Vec::new();
    let mut found = Vec::new();
    for tie in ties.iter().copied() {
        let is_free = |others: &Vec<&Tie>| others.iter().all(|other| !are_beside(tie, other));
        let lane = taken.iter().position(is_free).unwrap_or(taken.len());
        if lane == taken.len() {
            taken.push(Vec::new());
        }
        taken[lane].push(tie);
        found.push(lane);
    }
    found
}

fn are_beside(one: &Tie, other: &Tie) -> bool {
    one.first() <= other.last() && other.first() <= one.last()
}

/// A line in the tie's lane at `x`, and its arms from there to the cards, which begin at `left`.
fn draw_tie(arms: &[usize], (x, left): (usize, usize), colour: &str) -> String {
    let (first, last) = (arms.first().unwrap_or(&0), arms.last().unwrap_or(&0));
    let dot = |y: &usize| format!("<circle cx=\"{x}\" cy=\"{y}\" r=\"4\" fill=\"{colour}\"/>");
    let dots: String = arms.iter().map(dot).collect();
    let arms: String = arms.iter().map(|y| format!("M{x} {y}H{left}")).collect();
    format!(
        "<path d=\"M{x} {first}V{last}{arms}\" stroke=\"{colour}\" stroke-width=\"2\" fill=\"none\"/>{dots}\n"
    )
}

fn draw_card(rows: &[Row], Place { top, height }: Place, (left, wide): (usize, usize)) -> String {
    let text = |class: &str, x: usize, y: usize, text: &str| {
        format!("<text class=\"{class}\" x=\"{x}\" y=\"{y}\">{}</text>\n", escaped(text))
    };
    let row = |(number, (name, said, column)): (usize, &Row)| {
        let (x, y) = (left + PADDING, top + PADDING + LINE * number + LINE * 3 / 4);
        let class = if number == 0 { "title" } else { "name" };
        text(class, x, y, name) + &text("said", x + LETTER * column, y, said)
    };
    let texts: String = rows.iter().enumerate().map(row).collect();
    format!(
        "<rect class=\"card\" x=\"{left}\" y=\"{top}\" width=\"{wide}\" height=\"{height}\" rx=\"5\"/>\n{texts}"
    )
}

#[cfg(test)]
mod tests {
    use quick_xml::{Reader, events::Event};

    use super::*;
    use crate::net::graph::examples::picture;

    /// Makes sure that a document has an end for each beginning.
    fn assert_whole(svg: &str) {
        let (mut reader, mut depth) = (Reader::from_str(svg), 0);
        loop {
            match reader.read_event().unwrap() {
                Event::Start(_) => depth += 1,
                Event::End(_) => depth -= 1,
                Event::Eof => break,
                _ => {}
            }
        }
        assert_eq!(depth, 0);
    }

    #[test]
    fn names_stay_text() {
        let svg = draw(&Cards::from(&picture()));
        assert_whole(&svg);
        assert!(svg.contains(">&lt;b&gt;&amp;</text>") && !svg.contains("<b>"), "{svg}");
        let title = "</text><script>\u{0}\"'".to_owned();
        let mut cards = Cards::default();
        cards.cards.push(Card { title, ..Card::default() });
        let svg = draw(&cards);
        assert_whole(&svg);
        assert!(!svg.contains("<script") && !svg.contains('\0'), "{svg}");
    }

    #[test]
    fn no_text_meets_another_one() {
        let long = ("n".repeat(300), "s".repeat(300));
        let lines = vec![long.clone(), ("網".repeat(30), "short".to_owned())];
        let card = Card { title: long.0, note: long.1, lines, depth: 0 };
        for (name, said, column) in rows(&card) {
            assert!(width(&name) < column && width(&said) <= SAID_CHARS_MAX + 1, "{name}");
        }
        let places = places(&[card, Card::default(), Card::default()], &[]);
        assert!(places.windows(2).all(|two| two[0].top + two[0].height < two[1].top), "{places:?}");
    }

    #[test]
    fn ties_beside_each_other_have_lanes_of_their_own() {
        let ties = [[0, 3], [1, 2], [4, 6], [2, 5]].map(Tie::from);
        let ties: Vec<&Tie> = ties.iter().collect();
        assert_eq!(lanes(&ties), [0, 1, 0, 2]);
        let cards: Vec<Card> = (0..7).map(|_| Card::default()).collect();
        let places = places(&cards, &ties);
        assert!(arms(&ties, 3, &places)[0] > arms(&ties, 1, &places)[1]);
    }
}
