/** Escaping, truncation, measurement and number formatting for text in HTML and SVG. */

/** The size of the monospace font used in timelines, in pixels. */
export const FONT_SIZE = 12;
const CHARACTER_WIDTH = FONT_SIZE * 0.61;

const ESCAPES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&quot;',
  "'": '&#39;',
};

/** Escapes text for HTML and XML content and quoted attributes. Control and invalid characters become a dot. */
export function escapeText(text: string): string {
  return text
    .toWellFormed()
    .replaceAll(/[\p{Cc}\p{Zl}\p{Zp}\uFFFE\uFFFF]/gu, '·')
    .replaceAll(/[&<>"']/g, (character) => ESCAPES[character] ?? character);
}

/** Truncates text to `max` characters, ending in an ellipsis. */
export function shorten(text: string, max: number): string {
  const characters = [...text];
  return characters.length <= max ? text : `${characters.slice(0, max - 1).join('')}…`;
}

export function widthOf(text: string): number {
  return [...text].length * CHARACTER_WIDTH;
}

/** Rounds to three decimals, which is microseconds if times are in milliseconds. */
export function formatTime(time: number): string {
  return String(Math.round(time * 1000) / 1000);
}

/** Formats a duration, with fewer decimals the longer it is. */
export function formatDuration(duration: number): string {
  let digits = 3;
  if (duration >= 1000) {
    digits = 0;
  } else if (duration >= 10) {
    digits = 1;
  }
  return String(Number(duration.toFixed(digits)));
}

/** Formats a duration with its unit. Long durations in `ms` are converted to seconds or minutes. */
export function durationIn(unit: string, duration: number): string {
  if (unit !== 'ms' || duration < 1000) {
    return `${formatDuration(duration)} ${unit}`.trim();
  }
  const seconds = duration / 1000;
  return seconds < 120 ? `${Number(seconds.toFixed(1))} s` : `${Number((seconds / 60).toFixed(1))} min`;
}

/** Rounds a coordinate to one decimal. */
export function pixels(value: number): string {
  return String(Math.round(value * 10) / 10);
}
