// Package remedy builds the commands that Wherry recommends. An administrator runs them, often as root, and tenants and nodes
// choose many of their values. So a command consists only of constants and of validated values, and the compiler enforces that.
//
// In a format, %s stands for a [Value], and a word of three or more capitals is a placeholder that the user must replace.
package remedy

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

// constant is a text from the source code. Other packages cannot name the type, so they can pass only untyped constants.
type constant string

// Remedy is a list of steps. It never changes. nil stands for no remedy.
type Remedy struct {
	steps []step
}

type step struct {
	// machine has no parts for the user's machine.
	machine   Value
	asRoot    bool
	piped     bool
	program   constant
	arguments []Value
}

// Wherry returns a command of wherry. namespace may be empty.
func Wherry(namespace string, format constant, values ...Value) *Remedy {
	if namespace == "" {
		return Local("wherry "+format, values...)
	}
	return Local("wherry -n %s", Namespace(namespace)).With(format, values...)
}

// Local returns a command for the user's machine. The format begins with the program, or with sudo and the program.
func Local(format constant, values ...Value) *Remedy {
	command, asRoot := strings.CutPrefix(string(format), "sudo ")
	program, arguments, _ := strings.Cut(command, " ")
	r := &Remedy{steps: []step{{asRoot: asRoot, program: constant(program)}}}
	return r.With(constant(arguments), values...)
}

// On is like Local for a command that runs on a node or a member.
func On(machine string, format constant, values ...Value) *Remedy {
	r := Local(format, values...)
	r.steps[0].machine = Machine(machine)
	return r
}

// With returns a copy of r whose last step has more arguments. Spaces separate them in the format.
func (r *Remedy) With(format constant, values ...Value) *Remedy {
	steps := slices.Clone(r.steps)
	last := &steps[len(steps)-1]
	last.arguments = slices.Clip(last.arguments)
	for word := range strings.FieldsSeq(string(format)) {
		used := min(strings.Count(word, "%s"), len(values))
		last.arguments = append(last.arguments, Format(constant(word), values[:used]...))
		values = values[used:]
	}
	return &Remedy{steps: steps}
}

// Then returns a remedy that runs next after r has succeeded.
func (r *Remedy) Then(next *Remedy) *Remedy {
	return &Remedy{steps: slices.Concat(r.steps, next.steps)}
}

// Into returns a remedy in which next reads the output of r.
func (r *Remedy) Into(next *Remedy) *Remedy {
	both := r.Then(next)
	both.steps[len(r.steps)].piped = true
	return both
}

// Valid reports whether all values have passed their validation. A placeholder stands for each value that has not.
func (r *Remedy) Valid() bool {
	isInvalid := func(v Value) bool { return v.invalid }
	return r == nil || !slices.ContainsFunc(r.steps, func(s step) bool {
		return s.machine.invalid || slices.ContainsFunc(s.arguments, isInvalid)
	})
}

// Proto returns the remedy as the API has it, or nil if r is nil.
func (r *Remedy) Proto() *wherryv1.Remedy {
	if r == nil {
		return nil
	}
	message := &wherryv1.Remedy{}
	for _, s := range r.steps {
		encoded := &wherryv1.RemedyStep{Program: string(s.program), Machine: s.machine.String(), AsRoot: s.asRoot, Piped: s.piped}
		for _, argument := range s.arguments {
			encoded.Args = append(encoded.Args, argument.proto())
		}
		message.Steps = append(message.Steps, encoded)
	}
	message.Command = report.Command(message)
	return message
}

// String returns the remedy as one line for a shell.
func (r *Remedy) String() string { return r.Proto().GetCommand() }

// Inline returns the remedy as a part of a sentence.
func (r *Remedy) Inline() string { return "`" + r.String() + "`" }
