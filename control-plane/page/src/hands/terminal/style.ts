// Colours and attributes of cells, as the sequence SGR sets them. Pure.

/** Colours are CSS values, made only from numbers. */
export interface Style {
  readonly color?: string;
  readonly background?: string;
  readonly bold?: boolean;
  readonly dim?: boolean;
  readonly italic?: boolean;
  readonly underline?: boolean;
  readonly inverse?: boolean;
}

export const PLAIN: Style = {};

const NAMED =
  '20242c f47067 6bc46d daaa3f 6cb6ff dcbdfb 56d4dd c5ccd6 8b949e ff938a 8ddb8c eac55f 96d0ff eedcff 96e9f0 ffffff';

const ATTRIBUTES: Record<number, Style> = {
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  39: { color: undefined },
  49: { background: undefined },
};

/** Returns one of xterm's 256 colours: 16 named ones, a cube, and greys. */
function indexed(index = 0): string {
  if (index < 16) return `#${NAMED.split(' ')[index]}`;
  const level = (step: number) => Math.floor((index - 16) / step) % 6;
  const channels = [36, 6, 1].map((step) =>
    index > 231 ? (index - 232) * 10 + 8 : level(step) && level(step) * 40 + 55,
  );
  return `rgb(${channels})`;
}

export function restyle(style: Style, parameters: number[]): Style {
  const rest = [...parameters];
  while (rest.length) {
    const code = rest.shift()!;
    const [tens, ones] = [Math.floor(code / 10), code % 10];
    const part = tens === 3 || tens === 9 ? 'color' : tens === 4 || tens === 10 ? 'background' : undefined;
    if (code === 0) style = PLAIN;
    else if (code === 38 || code === 48 || code === 58) {
      const value = rest.shift() === 5 ? indexed(rest.shift()) : `rgb(${rest.splice(0, 3)})`;
      if (part) style = { ...style, [part]: value };
    } else if (part && ones < 8) style = { ...style, [part]: indexed(tens > 4 ? ones + 8 : ones) };
    else style = { ...style, ...ATTRIBUTES[code] };
  }
  return style;
}
