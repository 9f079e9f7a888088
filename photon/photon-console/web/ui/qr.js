// QR codes. They are black on white in both themes, because some scanners read no others.

import { html } from "../vendor/preact.js";
import { encode } from "../vendor/uqr.js";

/** @type {(label: string, text: string) => Content} */
export function qrCode(label, text) {
  const { data, size } = encode(text, { border: 4 });
  const squares = data.flatMap((row, y) => row.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : "")));
  return html`<svg class="qr" role="img" aria-label=${label} viewBox="0 0 ${size} ${size}"><path d=${squares.join("")} /></svg>`;
}
