// Numbers, durations and names as the page shows them.

/** Formats a duration in its two largest units: `45s`, `3m 5s`, `2d 4h`. */
export function duration(ms: number): string {
  const s = Math.max(0, Math.floor(ms / 1000));
  const pair = (large: number, unit: string, small: number, smallUnit: string) =>
    large < 10 && small ? `${large}${unit} ${small}${smallUnit}` : `${large}${unit}`;
  if (s < 60) return `${s}s`;
  if (s < 3600) return pair(Math.floor(s / 60), 'm', s % 60, 's');
  if (s < 86400) return pair(Math.floor(s / 3600), 'h', Math.floor(s / 60) % 60, 'm');
  return pair(Math.floor(s / 86400), 'd', Math.floor(s / 3600) % 24, 'h');
}

const GROUPED = new Intl.NumberFormat('en');

export function number(value: number): string {
  return GROUPED.format(value);
}

/** `1 pod`, `5,000 pods`. */
export function count(value: number, noun: string): string {
  return `${number(value)} ${value === 1 ? noun : plural(noun)}`;
}

export function plural(noun: string): string {
  if (noun.endsWith('Endpoints')) return noun;
  if (/(s|x|ch)$/.test(noun)) return `${noun}es`;
  return /[^aeiou]y$/.test(noun) ? `${noun.slice(0, -1)}ies` : `${noun}s`;
}

export function bytes(value: number): string {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const scaled = value / 1024 ** power;
  return `${+scaled.toFixed(scaled < 10 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

export function percent(share: number): string {
  return `${Math.round(share * 100)}%`;
}
