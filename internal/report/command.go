package report

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// unsafeCommand stands for a remedy that Command refuses. It is a comment for a shell.
const unsafeCommand = "# the remedy is withheld because it is not safe to run"

// Command returns a remedy as one line for a POSIX shell, or "" if it has no steps. It trusts nothing: whatever the steps contain,
// the line runs exactly their programs with exactly their arguments, and only literal text becomes an option.
func Command(r *wherryv1.Remedy) string {
	var line strings.Builder
	for i, step := range r.GetSteps() {
		words, safe := wordsOf(step)
		if !safe {
			return unsafeCommand
		}
		if i > 0 && step.GetPiped() {
			line.WriteString(" | ")
		} else if i > 0 {
			line.WriteString(" && ")
		}
		line.WriteString(strings.Join(words, " "))
	}
	return line.String()
}

// wordsOf returns the quoted words of a step, and reports whether the step is safe.
func wordsOf(step *wherryv1.RemedyStep) (words []string, safe bool) {
	machine := step.GetMachine()
	if machine != "" {
		words = append(words, "ssh", machine)
	}
	if step.GetAsRoot() {
		words = append(words, "sudo")
	}
	words = append(words, step.GetProgram())
	for _, argument := range step.GetArgs() {
		text, safe := textOf(argument)
		if !safe {
			return nil, false
		}
		word := quote(text)
		if machine != "" { // ssh joins its arguments, and hands them to the machine's shell
			word = quote(word)
		}
		words = append(words, word)
	}
	return words, isPlainName(step.GetProgram()) && (machine == "" || isPlainName(machine))
}

// textOf joins the parts of an argument. It reports whether the text is printable, and is an option only by a literal part.
func textOf(argument *wherryv1.RemedyArgument) (text string, safe bool) {
	var joined strings.Builder
	for _, part := range argument.GetParts() {
		isOption := joined.Len() == 0 && strings.HasPrefix(part.GetText(), "-")
		if isOption && part.GetType() != wherryv1.ArgumentPart_TYPE_LITERAL {
			return "", false
		}
		joined.WriteString(part.GetText())
	}
	return joined.String(), isPrintable(joined.String())
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// isPlainName reports whether a text can name a program or a machine without being an option, a path or an assignment.
func isPlainName(text string) bool {
	return text != "" && consistsOf(text[:1], "") && consistsOf(text, "-_.")
}

// consistsOf reports whether a text has only ASCII letters, digits and the given punctuation.
func consistsOf(text, punctuation string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool {
		alphanumeric := r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r))
		return !alphanumeric && !strings.ContainsRune(punctuation, r)
	})
}

// quote makes a text one word for a shell. Backslashes go outside the quotes, since fish interprets them inside.
func quote(text string) string {
	if text != "" && consistsOf(text, "-_./:=,") {
		return text
	}
	return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(text) + "'"
}
