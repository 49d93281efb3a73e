// The cells and the cursor of a terminal. No count from a program costs more than the size of the screen. Pure.

import { CELL_CHARS_MAX, SCROLLBACK_LINES_MAX } from '../limits';
import { PLAIN, type Style } from './style';

/** The right half of a wide character has an empty text. */
export interface Cell {
  readonly text: string;
  readonly style: Style;
}

export type Row = Cell[];

const COMBINING = /[\p{Mn}\p{Me}\p{Cf}]/u;
const WIDE =
  /[\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;

const clamp = (value: number, least: number, most: number) => Math.max(least, Math.min(value, most));

export class Screen {
  rows: Row[] = [];
  /** Rows that have left the normal screen at its top. They never change. */
  scrollback: Row[] = [];
  /** The normal screen, while a program uses the alternate one. */
  normal?: Row[];
  width = 0;
  /** Equals `width` after a character in the last column: the next one wraps. */
  x = 0;
  y = 0;
  /** First and last row of the region that scrolls. */
  top = 0;
  bottom = 0;
  style = PLAIN;
  wraps = true;
  inserts = false;
  #saved = { x: 0, y: 0, style: PLAIN };

  constructor(width: number, height: number) {
    this.resize(width, height);
  }

  get column(): number {
    return Math.min(this.x, this.width - 1);
  }

  resize(width: number, height: number) {
    const fit = (rows: Row[]) =>
      Array.from({ length: height }, (_, y) =>
        Array.from({ length: width }, (_, x) => rows[y]?.[x] ?? { text: ' ', style: PLAIN }),
      );
    const above = this.rows.splice(0, Math.max(0, this.y + 1 - height));
    this.#remember(above);
    [this.rows, this.normal] = [fit(this.rows), this.normal && fit(this.normal)];
    [this.width, this.top, this.bottom] = [width, 0, height - 1];
    this.moveTo(this.x, this.y);
  }

  moveTo(x: number, y: number) {
    [this.x, this.y] = [clamp(x, 0, this.width - 1), clamp(y, 0, this.rows.length - 1)];
  }

  /** Moves up or down, but not out of the scrolling region. */
  moveBy(rows: number) {
    const [least, most] = [this.y >= this.top ? this.top : 0, this.y <= this.bottom ? this.bottom : Infinity];
    this.moveTo(this.x, clamp(this.y + rows, least, most));
  }

  print(text: string) {
    const isAscii = text < '\x7f';
    if (!isAscii && COMBINING.test(text)) {
      const cell = this.rows[this.y][this.x - 1];
      if (cell && cell.text.length < CELL_CHARS_MAX)
        this.rows[this.y][this.x - 1] = { ...cell, text: cell.text + text };
      return;
    }
    const columns = !isAscii && WIDE.test(text) ? 2 : 1;
    if (this.x + columns > this.width) {
      if (this.wraps) this.lineFeed();
      this.x = this.wraps ? 0 : this.width - columns;
    }
    if (this.inserts) this.insertCells(columns);
    this.rows[this.y][this.x++] = { text, style: this.style };
    if (columns === 2) this.rows[this.y][this.x++] = { text: '', style: this.style };
  }

  lineFeed() {
    if (this.y !== this.bottom) return this.moveTo(this.x, this.y + 1);
    if (this.top === 0) this.#remember([this.rows[0]]);
    this.scroll(1);
    this.x = this.column;
  }

  reverseLineFeed() {
    if (this.y === this.top) this.scroll(-1);
    this.moveBy(-1);
  }

  /** Moves the rows from `top` to the end of the region up, or down for a negative count. */
  scroll(count: number, top = this.top) {
    const [from, to] = count > 0 ? [top, this.bottom] : [this.bottom, top];
    for (let left = Math.min(Math.abs(count), this.bottom - top + 1); left > 0; left--) {
      this.rows.splice(from, 1);
      this.rows.splice(to, 0, this.#blanks(this.width));
    }
  }

  insertCells(count: number) {
    this.x = this.column;
    this.rows[this.y].splice(this.x, 0, ...this.#blanks(count));
    this.rows[this.y].length = this.width;
  }

  deleteCells(count: number) {
    const row = this.rows[this.y];
    this.x = this.column;
    row.push(...this.#blanks(row.splice(this.x, count).length));
  }

  eraseCells(start: number, end: number) {
    this.rows[this.y].fill(this.#blanks(1)[0], start, end);
  }

  eraseRows(start: number, end: number) {
    for (let y = start; y < end; y++) this.rows[y] = this.#blanks(this.width);
  }

  save() {
    this.#saved = { x: this.x, y: this.y, style: this.style };
  }

  restore() {
    this.moveTo(this.#saved.x, this.#saved.y);
    this.style = this.#saved.style;
  }

  useAlternate(isOn: boolean) {
    if (isOn === !!this.normal) return;
    [this.rows, this.normal] = [
      this.normal ?? this.rows.map(() => this.#blanks(this.width)),
      isOn ? this.rows : undefined,
    ];
  }

  #remember(rows: Row[]) {
    if (this.normal) return;
    this.scrollback.push(...rows);
    this.scrollback.splice(0, this.scrollback.length - SCROLLBACK_LINES_MAX);
  }

  /** Erased cells get the present background, as in xterm. */
  #blanks(count: number): Row {
    const { background } = this.style;
    return Array(Math.min(count, this.width)).fill({ text: ' ', style: background ? { background } : PLAIN });
  }
}
