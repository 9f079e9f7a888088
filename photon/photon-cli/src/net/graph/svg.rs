//! Renders the topology as a self-contained SVG, without external fonts, scripts or links.
//!
//! Cards are stacked vertically and sized to fit the longest text. The edges that connect them run in
//! vertical lanes to their left, so text never overlaps other text or a line.

use super::{
    cards::{Card, Cards, Edge},
    text::{escape_xml, truncate, width},
};

// Sizes in pixels. A character of a 13 px monospace font is at most 8 px wide.
const CHAR_WIDTH: usize = 8;
const LINE_HEIGHT: usize = 20;
const PADDING: usize = 10;
const CARD_GAP: usize = 14;
const LANE_WIDTH: usize = 16;
const BRANCH_SPACING: usize = 10;
const MARGIN: usize = 20;

/// Names and details are truncated to these lengths.
const NAME_CHARS_MAX: usize = 40;
const DETAIL_CHARS_MAX: usize = 100;

/// Line colours that are distinct from each other and visible on light and dark backgrounds.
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

/// The vertical extent of a card.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CardBounds {
    top: usize,
    height: usize,
}

/// A name, its detail text, and the character column at which the detail starts.
type Row = (String, String, usize);

/// Returns the SVG document.
pub(super) fn draw(Cards { cards, edges, .. }: &Cards) -> String {
    let edges: Vec<&Edge> = edges.iter().filter(|edge| edge.len() > 1).collect();
    let lanes = assign_lanes(&edges);
    let layout = layout_cards(cards, &edges);
    let rows: Vec<Vec<Row>> = cards.iter().map(rows).collect();
    let columns = rows.iter().flatten().map(|(_, detail, column)| column + width(detail)).max();
    let card_width = 2 * PADDING + CHAR_WIDTH * columns.unwrap_or_default();
    let lane_count = lanes.iter().max().map_or(0, |last| last + 1);
    let left = MARGIN + LANE_WIDTH * lane_count;
    let lines = lanes.iter().enumerate().map(|(index, lane)| {
        let x = MARGIN + LANE_WIDTH * (lane_count - 1 - lane);
        draw_edge(&branch_positions(&edges, index, &layout), (x, left), COLOURS[index % COLOURS.len()])
    });
    let boxes = rows.iter().zip(&layout).map(|(rows, bounds)| draw_card(rows, *bounds, (left, card_width)));
    let parts: String = lines.chain(boxes).collect();
    let total_width = left + card_width + MARGIN;
    let total_height = layout.last().map_or(0, |last| last.top + last.height) + MARGIN;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{total_width}\" height=\"{total_height}\" viewBox=\"0 0 {total_width} {total_height}\">\n\
         <title>Networks</title>\n<style>\n{STYLE}\n</style>\n\
         <rect class=\"ground\" width=\"{total_width}\" height=\"{total_height}\"/>\n{parts}</svg>\n"
    )
}

fn layout_cards(cards: &[Card], edges: &[&Edge]) -> Vec<CardBounds> {
    let mut top = MARGIN;
    let place_card = |(index, card): (usize, &Card)| {
        let text_height = 2 * PADDING + LINE_HEIGHT * (1 + card.lines.len());
        let bounds =
            CardBounds { top, height: text_height.max(BRANCH_SPACING * (1 + edge_count(edges, index))) };
        top += bounds.height + CARD_GAP;
        bounds
    };
    cards.iter().enumerate().map(place_card).collect()
}

/// Counts the edges that include `card`.
fn edge_count(edges: &[&Edge], card: usize) -> usize {
    edges.iter().filter(|edge| edge.contains(&card)).count()
}

/// Returns the y coordinate at which an edge branches off to each of its cards. Edges to the same card get
/// different coordinates.
fn branch_positions(edges: &[&Edge], index: usize, layout: &[CardBounds]) -> Vec<usize> {
    let branch_y = |card: &usize| {
        let CardBounds { top, height } = layout[*card];
        top + height * (1 + edge_count(&edges[..index], *card)) / (1 + edge_count(edges, *card))
    };
    edges[index].iter().map(branch_y).collect()
}

/// Returns a card's title row followed by its body rows.
fn rows(card: &Card) -> Vec<Row> {
    let truncate_both =
        |name: &str, detail: &str| (truncate(name, NAME_CHARS_MAX), truncate(detail, DETAIL_CHARS_MAX));
    let (title, note) = truncate_both(&card.title, &card.note);
    let note_column = width(&title) + 2;
    let lines: Vec<_> = card.lines.iter().map(|(name, detail)| truncate_both(name, detail)).collect();
    let column = lines.iter().map(|(name, _)| width(name)).max().unwrap_or_default() + 2;
    let lines = lines.into_iter().map(|(name, detail)| (name, detail, column));
    [(title, note, note_column)].into_iter().chain(lines).collect()
}

/// Assigns each edge a lane, numbered outwards from the cards. Edges that overlap vertically get different
/// lanes.
fn assign_lanes(edges: &[&Edge]) -> Vec<usize> {
    let mut occupants: Vec<Vec<&Edge>> = Vec::new();
    let mut assignments = Vec::new();
    for edge in edges.iter().copied() {
        let is_free = |others: &Vec<&Edge>| others.iter().all(|other| !overlap_vertically(edge, other));
        let lane = occupants.iter().position(is_free).unwrap_or(occupants.len());
        if lane == occupants.len() {
            occupants.push(Vec::new());
        }
        occupants[lane].push(edge);
        assignments.push(lane);
    }
    assignments
}

fn overlap_vertically(a: &Edge, b: &Edge) -> bool {
    a.first() <= b.last() && b.first() <= a.last()
}

/// Draws a vertical line at `x`, with a horizontal branch to each card's border at `left`.
fn draw_edge(branches: &[usize], (x, left): (usize, usize), colour: &str) -> String {
    let first = branches.first().unwrap_or(&0);
    let last = branches.last().unwrap_or(&0);
    let dot = |y: &usize| format!("<circle cx=\"{x}\" cy=\"{y}\" r=\"4\" fill=\"{colour}\"/>");
    let dots: String = branches.iter().map(dot).collect();
    let branches: String = branches.iter().map(|y| format!("M{x} {y}H{left}")).collect();
    format!(
        "<path d=\"M{x} {first}V{last}{branches}\" stroke=\"{colour}\" stroke-width=\"2\" fill=\"none\"/>{dots}\n"
    )
}

fn draw_card(
    rows: &[Row],
    CardBounds { top, height }: CardBounds,
    (left, card_width): (usize, usize),
) -> String {
    let text = |class: &str, x: usize, y: usize, text: &str| {
        format!("<text class=\"{class}\" x=\"{x}\" y=\"{y}\">{}</text>\n", escape_xml(text))
    };
    let row = |(index, (name, detail, column)): (usize, &Row)| {
        let x = left + PADDING;
        let y = top + PADDING + LINE_HEIGHT * index + LINE_HEIGHT * 3 / 4;
        let class = if index == 0 { "title" } else { "name" };
        text(class, x, y, name) + &text("said", x + CHAR_WIDTH * column, y, detail)
    };
    let texts: String = rows.iter().enumerate().map(row).collect();
    format!(
        "<rect class=\"card\" x=\"{left}\" y=\"{top}\" width=\"{card_width}\" height=\"{height}\" rx=\"5\"/>\n{texts}"
    )
}

#[cfg(test)]
mod tests {
    use quick_xml::{Reader, events::Event};

    use super::*;
    use crate::net::graph::examples::example_topology;

    /// Asserts that every start tag has an end tag.
    fn assert_well_formed(svg: &str) {
        let mut reader = Reader::from_str(svg);
        let mut depth = 0;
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
    fn names_are_escaped() {
        let svg = draw(&Cards::from(&example_topology()));
        assert_well_formed(&svg);
        assert!(svg.contains(">&lt;b&gt;&amp;</text>") && !svg.contains("<b>"), "{svg}");
        let title = "</text><script>\u{0}\"'".to_owned();
        let mut cards = Cards::default();
        cards.cards.push(Card { title, ..Card::default() });
        let svg = draw(&cards);
        assert_well_formed(&svg);
        assert!(!svg.contains("<script") && !svg.contains('\0'), "{svg}");
    }

    #[test]
    fn texts_do_not_overlap() {
        let long = ("n".repeat(300), "s".repeat(300));
        let lines = vec![long.clone(), ("網".repeat(30), "short".to_owned())];
        let card = Card { title: long.0, note: long.1, lines, depth: 0 };
        for (name, detail, column) in rows(&card) {
            assert!(width(&name) < column && width(&detail) <= DETAIL_CHARS_MAX + 1, "{name}");
        }
        let layout = layout_cards(&[card, Card::default(), Card::default()], &[]);
        assert!(layout.windows(2).all(|pair| pair[0].top + pair[0].height < pair[1].top), "{layout:?}");
    }

    #[test]
    fn overlapping_edges_get_separate_lanes() {
        let edges = [[0, 3], [1, 2], [4, 6], [2, 5]].map(Edge::from);
        let edges: Vec<&Edge> = edges.iter().collect();
        assert_eq!(assign_lanes(&edges), [0, 1, 0, 2]);
        let cards: Vec<Card> = (0..7).map(|_| Card::default()).collect();
        let layout = layout_cards(&cards, &edges);
        assert!(branch_positions(&edges, 3, &layout)[0] > branch_positions(&edges, 1, &layout)[1]);
    }
}
