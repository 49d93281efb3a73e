// Shows a screen as text nodes. It sets no markup, and it changes only the rows that differ.

import type { Emulator } from './emulator';
import type { Row } from './screen';
import type { Style } from './style';

function span(text: string, style: Style, isCursor: boolean): HTMLElement {
  const element = document.createElement('span');
  const [color, background] = [style.color ?? 'var(--ink)', style.background ?? 'var(--paper)'];
  element.textContent = text;
  element.className = isCursor ? 'cursor' : '';
  Object.assign(element.style, {
    color: style.inverse ? background : color,
    backgroundColor: style.inverse ? color : (style.background ?? ''),
    fontWeight: style.bold ? '700' : '',
    fontStyle: style.italic ? 'italic' : '',
    textDecoration: style.underline ? 'underline' : '',
    opacity: style.dim ? '0.7' : '',
  });
  return element;
}

function rowElement(row: Row, cursor = -1): HTMLElement {
  const element = document.createElement('div');
  // A font's own width for other characters than ASCII would shift the rest of the row.
  const standsAlone = (x: number) => x === cursor || row[x].text >= '\x7f';
  for (let start = 0, end; start < row.length; start = end) {
    const { style } = row[start];
    const continues = (x: number) => !row[x].text || (row[x].style === style && !standsAlone(start) && !standsAlone(x));
    for (end = start + 1; end < row.length && continues(end);) end++;
    const text = row.slice(start, end).map((cell) => cell.text);
    const run = element.appendChild(span(text.join(''), style, start === cursor));
    run.style.width = `${end - start}ch`;
  }
  return element;
}

/** Returns a function that brings the children of `parent` up to date. */
export function painter(parent: HTMLElement): (emulator: Emulator) => void {
  let painted = new Map<Row, { cells: Row; cursor: number; element: HTMLElement }>();
  return ({ screen, showsCursor }) => {
    const rows = screen.normal ? screen.rows : [...screen.scrollback, ...screen.rows];
    const next: typeof painted = new Map();
    for (const row of rows) {
      const cursor = showsCursor && row === screen.rows[screen.y] ? screen.column : -1;
      const old = painted.get(row);
      const isCurrent = old?.cursor === cursor && row.every((cell, x) => cell === old.cells[x]);
      next.set(row, isCurrent ? old : { cells: [...row], cursor, element: rowElement(row, cursor) });
    }
    for (const [row, old] of painted) if (next.get(row) !== old) old.element.remove();
    let place = parent.firstChild;
    for (const { element } of next.values()) {
      if (element === place) place = place.nextSibling;
      else parent.insertBefore(element, place);
    }
    painted = next;
  };
}
