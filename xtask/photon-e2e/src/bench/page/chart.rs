//! Draws a run's ratios as an SVG bar chart, with one panel for the rate and one for CPU time.
//!
//! Bars start at a ratio of 1 on a logarithmic scale. A bar that points right is in our favour in both panels.

use super::tables::rounded;
use crate::bench::results::Row;

const LABELS_WIDTH: f64 = 400.0;
const PANEL_WIDTH: f64 = 270.0;
const HEADER_HEIGHT: f64 = 34.0;
const ROW_HEIGHT: f64 = 18.0;
/// The length of a bar for a factor of two.
const DOUBLING_WIDTH: f64 = 28.0;
/// Longer bars are cut. Their labels still give the ratio.
const BAR_WIDTH_MAX: f64 = 92.0;
/// Smaller factors are within the noise between runs.
const NOISE_FACTOR: f64 = 1.2;
const AHEAD: &str = "#1f6feb";
const BEHIND: &str = "#d9690b";
const LEVEL: &str = "#8c959f";

struct Panel {
    title: &'static str,
    ratio: fn(&Row) -> f64,
    is_higher_better: bool,
}

const PANELS: [Panel; 2] = [
    Panel {
        title: "rate to the peer's (higher is better)",
        ratio: |row| row.rate_ratio,
        is_higher_better: true,
    },
    Panel {
        title: "CPU to the peer's (lower is better)",
        ratio: |row| row.cpu_ratio,
        is_higher_better: false,
    },
];

pub(super) fn render(rows: &[Row]) -> String {
    let tops = || (0..).map(|index| HEADER_HEIGHT + f64::from(index) * ROW_HEIGHT);
    let height = tops().nth(rows.len()).unwrap_or_default() + 8.0;
    let mut elements = Vec::new();
    for (row, top) in rows.iter().zip(tops()) {
        let label = format!("{} ({}), {}", row.op, row.clients, row.peer);
        elements.push(text(LABELS_WIDTH - 6.0, top, "end", &label));
    }
    let mut width = LABELS_WIDTH;
    for panel in &PANELS {
        let axis = width + PANEL_WIDTH / 2.0;
        let bars: Vec<_> =
            rows.iter().zip(tops()).filter_map(|(row, top)| panel.bar(row, axis, top)).collect();
        if bars.is_empty() {
            continue;
        }
        elements.push(text(axis, 8.0, "middle", panel.title));
        elements.extend(bars);
        elements.push(format!(r#"<path d="M{axis} {HEADER_HEIGHT}V{}" stroke="black"/>"#, height - 8.0));
        width += PANEL_WIDTH;
    }
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12">
<rect width="100%" height="100%" fill="white"/>
{}
</svg>
"#,
        elements.join("\n")
    )
}

impl Panel {
    /// Draws a row's bar and its ratio, unless the figure was not measured.
    fn bar(&self, row: &Row, axis: f64, top: f64) -> Option<String> {
        let ratio = Some((self.ratio)(row)).filter(|ratio| ratio.is_normal())?;
        let lead = if self.is_higher_better { ratio } else { 1.0 / ratio };
        let width = (lead.log2().abs() * DOUBLING_WIDTH).clamp(1.0, BAR_WIDTH_MAX).round();
        let colour = if lead >= NOISE_FACTOR {
            AHEAD
        } else if lead <= 1.0 / NOISE_FACTOR {
            BEHIND
        } else {
            LEVEL
        };
        let (left, label) = if lead >= 1.0 {
            (axis, text(axis + width + 4.0, top, "start", &rounded(ratio)))
        } else {
            (axis - width, text(axis - width - 4.0, top, "end", &rounded(ratio)))
        };
        Some(format!(
            r#"<rect x="{left}" y="{}" width="{width}" height="12" fill="{colour}"/>{label}"#,
            top + 3.0
        ))
    }
}

fn text(x: f64, top: f64, anchor: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!(r#"<text x="{x}" y="{}" text-anchor="{anchor}">{content}</text>"#, top + 13.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::Measurement;

    #[test]
    fn lost_rows_point_left_and_unmeasured_panels_are_left_out() {
        let sample = |cpu_us| [Measurement { cpu_us, ..Measurement::default() }];
        let row = |op, cpu_us| Row::from_rounds(op, "peer", 1, &sample(cpu_us), &sample(2.0));
        let chart = render(&[row("won", 1.0), row("lost <1>", 4.0)]);
        assert!(chart.contains(&format!(r#"<rect x="535" y="37" width="28" height="12" fill="{AHEAD}"/>"#)));
        assert!(chart.contains(&format!(r#"<rect x="507" y="55" width="28" height="12" fill="{BEHIND}"/>"#)));
        assert!(chart.contains("lost &lt;1>"));
        assert!(!chart.contains("rate to the peer's"));
    }
}
