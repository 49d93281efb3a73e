//! `completion` command: prints a script that lets a shell complete command lines. The script asks `__complete`.

use anyhow::Result;
use clap::{Args, CommandFactory, ValueEnum};
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::session::ConnectArgs;

use crate::args::Cli;
use crate::complete::{Candidate, analyse, candidates, split};

/// A shell with completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shell {
    Bash,
    Fish,
    Powershell,
    Zsh,
}

/// Flags of `completion`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  source <(trireme completion bash)
  trireme completion zsh > ~/.zfunc/_trireme
  trireme completion fish > ~/.config/fish/completions/trireme.fish
  trireme completion powershell >> $PROFILE

Commands, options, types, names, namespaces, contexts, containers and files are completed. If kubectl is an alias of trireme in
bash, add: complete -o nospace -F _trireme kubectl")]
pub(crate) struct CompletionArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

/// Flags of `__complete`, which scripts call.
#[derive(Debug, Args)]
pub(crate) struct CompleteArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
    /// The line up to the cursor
    #[arg(allow_hyphen_values = true)]
    line: String,
    /// The part of the last word that the shell replaces
    #[arg(allow_hyphen_values = true)]
    replaced: Option<String>,
}

/// Script for bash.
pub(crate) const BASH: &str = r#"_trireme() {
    local IFS=$'\n'
    COMPREPLY=($("$1" __complete bash "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null))
    # A folder, or the beginning of a value, has no space behind it.
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} != *[/=:] ]]; then
        COMPREPLY[0]+=' '
    fi
}
complete -o nospace -F _trireme trireme
"#;

/// Script for zsh.
pub(crate) const ZSH: &str = r#"#compdef trireme
_trireme() {
    local -a found open
    local line
    for line in "${(@f)$(${words[1]} __complete zsh "${(j: :)words[1,CURRENT]}" 2>/dev/null)}"; do
        [[ -z $line ]] && continue
        if [[ ${line%%	*} == *[/=:] ]]; then open+=("${line%%	*}"); else found+=("${${line%%	*}//:/\\:}:${line#*	}"); fi
    done
    (( ${#open} )) && compadd -S '' -- "${open[@]}"
    (( ${#found} )) && _describe 'trireme' found
}
if [[ ${funcstack[1]} == _trireme ]]; then _trireme "$@"; else compdef _trireme trireme; fi
"#;

/// Script for fish.
pub(crate) const FISH: &str = r#"function __trireme_complete
    set -l words (commandline -opc)
    $words[1] __complete fish (commandline -cp) 2>/dev/null
end
complete -c trireme -f -a '(__trireme_complete)'
"#;

/// Script for PowerShell. The line lacks the spaces at its end.
const POWERSHELL: &str = r#"Register-ArgumentCompleter -Native -CommandName trireme -ScriptBlock {
    param($word, $line, $cursor)
    $typed = "$line".PadRight($cursor).Substring(0, $cursor)
    & "$($line.CommandElements[0])" __complete powershell $typed 2>$null | ForEach-Object {
        $value, $help = $_ -split "`t", 2
        if (-not $help) { $help = $value }
        [System.Management.Automation.CompletionResult]::new($value, $value, 'ParameterValue', $help)
    }
}
"#;

pub(crate) fn run(args: &CompletionArgs) -> Result<()> {
    print(match args.shell {
        Shell::Bash => BASH,
        Shell::Fish => FISH,
        Shell::Powershell => POWERSHELL,
        Shell::Zsh => ZSH,
    })
}

/// Prints the possible last words of a line.
pub(crate) async fn complete(args: CompleteArgs, connect: &ConnectArgs) -> Result<()> {
    let words = split(args.line.trim_start());
    let root = Cli::command();
    let (line, last) = analyse(&root, words.get(1..).unwrap_or_default());
    let found = candidates(&line, &last, connect).await;
    let typed = format!("{}{}", last.fixed, last.open);
    let replaced = args.replaced.as_deref().unwrap_or(&typed);
    print(
        &found
            .iter()
            .map(|one| shown(one, args.shell, &typed, replaced))
            .collect::<String>(),
    )
}

/// Formats a candidate for a shell. Bash replaces only what follows the last `=` or `:`.
fn shown(candidate: &Candidate, shell: Shell, typed: &str, replaced: &str) -> String {
    // Tenants choose the names of objects, and those of roles can contain any character.
    if candidate.value.contains(char::is_control) {
        return String::new();
    }
    let help = candidate.help.lines().next().unwrap_or_default();
    match shell {
        Shell::Bash => {
            let kept = typed.strip_suffix(replaced).map_or(0, str::len);
            escaped(candidate.value.get(kept..).unwrap_or(&candidate.value), '\\') + "\n"
        }
        Shell::Powershell => format!("{}\t{help}\n", escaped(&candidate.value, '`')),
        // These quote what they insert.
        Shell::Fish | Shell::Zsh => format!("{}\t{help}\n", candidate.value),
    }
}

/// Puts `escape` before each character that can have a meaning for a shell.
fn escaped(word: &str, escape: char) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:=,@+~".contains(letter);
    let letters = word
        .chars()
        .flat_map(|letter| [(!is_plain(letter)).then_some(escape), Some(letter)]);
    letters.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_gets_only_what_it_replaces() {
        let candidate = Candidate {
            value: "--output=yaml".to_owned(),
            help: "x".to_owned(),
        };
        assert_eq!(shown(&candidate, Shell::Bash, "--output=y", "y"), "yaml\n");
        assert_eq!(
            shown(&candidate, Shell::Bash, "--output=y", "--output=y"),
            "--output=yaml\n"
        );
        assert_eq!(shown(&candidate, Shell::Fish, "--output=y", ""), "--output=yaml\tx\n");
    }

    #[test]
    fn a_name_cannot_become_a_command() {
        for (value, shell, expected) in [
            ("a;$(b) *", Shell::Bash, "a\\;\\$\\(b\\)\\ \\*\n"),
            ("a;b", Shell::Powershell, "a`;b\t\n"),
            ("a\nb", Shell::Zsh, ""),
        ] {
            let candidate = Candidate {
                value: value.to_owned(),
                help: String::new(),
            };
            assert_eq!(shown(&candidate, shell, "", ""), expected);
        }
    }
}
