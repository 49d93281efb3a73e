// Interprets the part of xterm's escape sequences that shells, editors and monitors use. Pure.
//
// Sequences that reach beyond the screen (title, clipboard, links, files) are read and dropped. Replies contain only numbers, so
// output cannot type a command.

import { SEQUENCE_CHARS_MAX } from '../limits';
import { Screen } from './screen';
import { PLAIN, restyle } from './style';

const TAB_COLUMNS = 8;
/** DEC's line-drawing characters, for the letters from `_` to `~`. */
const DRAWING = ' ◆▒␉␌␍␊°±␤␋┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│≤≥π≠£·';

export class Emulator {
  screen: Screen;
  showsCursor = true;
  hasApplicationKeys = false;
  bracketsPaste = false;
  #state: 'text' | 'escape' | 'csi' | 'string' = 'text';
  #collected = '';
  #draws = false;
  #last = ' ';

  constructor(
    width: number,
    height: number,
    private reply: (text: string) => void,
  ) {
    this.screen = new Screen(width, height);
  }

  write(output: string) {
    for (const char of output) {
      if (char === '\x1b') [this.#state, this.#collected] = ['escape', ''];
      else if (char === '\x18' || char === '\x1a') this.#state = 'text';
      else if (this.#state === 'string') this.#state = char === '\x07' ? 'text' : 'string';
      else if (char < ' ' || (char >= '\x7f' && char < '\xa0')) this.#control(char);
      else if (this.#state === 'text')
        this.screen.print((this.#last = (this.#draws && DRAWING[char.charCodeAt(0) - 95]) || char));
      else if (char < (this.#state === 'csi' ? '@' : '0'))
        this.#collected = (this.#collected + char).slice(0, SEQUENCE_CHARS_MAX);
      else {
        const isCsi = this.#state === 'csi';
        this.#state = 'text';
        if (isCsi) this.#csi(char);
        else this.#escape(this.#collected + char);
      }
    }
  }

  #control(char: string) {
    const { screen } = this;
    if (char === '\r') screen.x = 0;
    else if (char === '\b') screen.moveTo(screen.column - 1, screen.y);
    else if (char === '\t') this.#tab(1);
    else if ('\n\v\f'.includes(char)) screen.lineFeed();
  }

  #tab(count: number) {
    const { screen } = this;
    const stop = (count > 0 ? Math.floor : Math.ceil)(screen.x / TAB_COLUMNS) + count;
    if (screen.x < screen.width) screen.moveTo(stop * TAB_COLUMNS, screen.y);
  }

  #escape(name: string) {
    const { screen } = this;
    if (name === '[') this.#state = 'csi';
    else if (/^[\]PX^_]$/.test(name)) this.#state = 'string';
    else if (name[0] === '(') this.#draws = name === '(0';
    else if (name === '7') screen.save();
    else if (name === '8') screen.restore();
    else if (name === 'D') screen.lineFeed();
    else if (name === 'E') this.write('\r\n');
    else if (name === 'M') screen.reverseLineFeed();
    else if (name === 'c') {
      this.screen = new Screen(screen.width, screen.rows.length);
      this.#reset();
    }
  }

  #reset() {
    const { screen } = this;
    [this.showsCursor, this.hasApplicationKeys, this.bracketsPaste, this.#draws] = [true, false, false, false];
    Object.assign(screen, { style: PLAIN, wraps: true, inserts: false, top: 0, bottom: screen.rows.length - 1 });
  }

  #csi(final: string) {
    const { screen } = this;
    const { x, y, column, width, rows } = screen;
    // Of `38:2::R:G:B`, the empty colour space goes.
    const digits = this.#collected.replace(/[^\d;:]/g, '').replaceAll('::', ':');
    const parameters = digits.split(/[;:]/).map((number) => Math.min(Number(number), 0xffff));
    const [first, second] = parameters;
    const count = first || 1;
    switch (this.#collected.replace(/[\d;:]/g, '') + final) {
      case 'A':
        return screen.moveBy(-count);
      case 'B':
        return screen.moveBy(count);
      case 'C':
        return screen.moveTo(column + count, y);
      case 'D':
        return screen.moveTo(column - count, y);
      case 'E':
      case 'F':
        screen.x = 0;
        return screen.moveBy(final === 'E' ? count : -count);
      case 'G':
      case '`':
        return screen.moveTo(count - 1, y);
      case 'd':
        return screen.moveTo(x, count - 1);
      case 'H':
      case 'f':
        return screen.moveTo((second || 1) - 1, count - 1);
      case 'I':
      case 'Z':
        return this.#tab(final === 'I' ? count : -count);
      case 'J':
        if (first === 3) return void (screen.scrollback = []);
        screen.eraseRows(first ? 0 : y + 1, first === 1 ? y : rows.length);
        return screen.eraseCells(first ? 0 : x, first === 1 ? x + 1 : width);
      case 'K':
        return screen.eraseCells(first ? 0 : x, first === 1 ? x + 1 : width);
      case 'X':
        screen.x = column;
        return screen.eraseCells(column, column + count);
      case '@':
        return screen.insertCells(count);
      case 'P':
        return screen.deleteCells(count);
      case 'L':
      case 'M':
        if (y < screen.top || y > screen.bottom) return;
        screen.x = 0;
        return screen.scroll(final === 'M' ? count : -count, y);
      case 'S':
      case 'T':
        return screen.scroll(final === 'S' ? count : -count);
      case 'b':
        return Array.from({ length: Math.min(count, width) }, () => screen.print(this.#last));
      case 'r': {
        const bottom = Math.min(second || rows.length, rows.length);
        if (count >= bottom) return;
        [screen.top, screen.bottom] = [count - 1, bottom - 1];
        return screen.moveTo(0, 0);
      }
      case 'm':
        return void (screen.style = restyle(screen.style, parameters));
      case 's':
        return screen.save();
      case 'u':
        return screen.restore();
      case 'h':
      case 'l':
        return void (first === 4 && (screen.inserts = final === 'h'));
      case '?h':
      case '?l':
        return parameters.forEach((mode) => this.#setMode(mode, final === 'h'));
      case '!p':
        return this.#reset();
      case 'n':
        return first === 6 && this.reply(`\x1b[${y + 1};${column + 1}R`);
      case 'c':
        return this.reply('\x1b[?1;2c');
    }
  }

  #setMode(mode: number, isOn: boolean) {
    const { screen } = this;
    if (mode === 1) this.hasApplicationKeys = isOn;
    if (mode === 7) screen.wraps = isOn;
    if (mode === 25) this.showsCursor = isOn;
    if (mode === 2004) this.bracketsPaste = isOn;
    if (mode === 1049 && isOn) screen.save();
    if (mode === 47 || mode === 1047 || mode === 1049) screen.useAlternate(isOn);
    if (mode === 1049 && !isOn) screen.restore();
  }
}
