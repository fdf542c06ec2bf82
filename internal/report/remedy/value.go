package remedy

import (
	"net/netip"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/client/wherryv1"
)

const (
	capitals     = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	alphanumeric = capitals + "abcdefghijklmnopqrstuvwxyz0123456789"
	// maxValue is the length of the longest key: a domain, a slash and a name.
	maxValue = 253 + 1 + 63
)

// Value is an argument, or a part of an argument. If a constructor refuses a text, the value is a placeholder, and makes its
// remedy invalid.
type Value struct {
	parts   []part
	invalid bool
}

type part struct {
	kind wherryv1.ArgumentPart_Type
	text string
}

// Resource returns a resource or a kind, such as pvc or deployments.apps.
func Resource(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_RESOURCE, text, isName(text, "-."))
}

// Namespace returns the name of a namespace.
func Namespace(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_NAMESPACE, text, isName(text, "-"))
}

// Name returns the name of an object or a container. It accepts the usual names of roles, such as system:node, but not all
// that the API accepts.
func Name(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_NAME, text, isName(text, "-._:"))
}

// Machine returns the name of a node or a member.
func Machine(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_MACHINE, text, isName(text, "-._"))
}

// Path returns the absolute path that names a directory.
func Path(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_NAME, text, strings.HasPrefix(text, "/") && isWord(text, "-._/"))
}

// Key returns the key of a label, an annotation, a taint, a request or an entry of data.
func Key(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_KEY, text, text != "" && isWord(text, "-._/"))
}

// Word returns the value of a label or an annotation, or a revision. It may be empty.
func Word(text string) Value {
	return checked(wherryv1.ArgumentPart_TYPE_WORD, text, isWord(text, "-._:"))
}

// Index returns a position in a list.
func Index(i int) Value { return Word(strconv.Itoa(i)) }

// Host returns a host name or an IP address, with an optional port.
func Host(text string) Value {
	host := text
	if at := strings.LastIndexByte(text, ':'); at >= 0 {
		if _, err := strconv.ParseUint(text[at+1:], 10, 16); err == nil {
			host = text[:at]
		}
	}
	_, err := netip.ParseAddrPort(host + ":0")
	isAddress := err == nil && isWord(host, ".:[]") // without a zone, which can be any text
	return checked(wherryv1.ArgumentPart_TYPE_HOST, text, isAddress || isName(host, "-."))
}

// Quantity returns a quantity that is not negative.
func Quantity(q *resource.Quantity) Value {
	return checked(wherryv1.ArgumentPart_TYPE_QUANTITY, q.String(), isWord(q.String(), "-.+"))
}

func checked(kind wherryv1.ArgumentPart_Type, text string, valid bool) Value {
	if !valid {
		placeholder := strings.TrimPrefix(kind.String(), "TYPE_")
		return Value{parts: []part{{wherryv1.ArgumentPart_TYPE_PLACEHOLDER, placeholder}}, invalid: true}
	}
	return Value{parts: []part{{kind, text}}}
}

// isWord reports whether a text has only letters, digits and the given punctuation, and is no option.
func isWord(text, punctuation string) bool {
	return len(text) <= maxValue && !strings.HasPrefix(text, "-") && strings.Trim(text, alphanumeric+punctuation) == ""
}

// isName is like isWord, and also refuses a final hyphen, by which `wherry annotate` would take the name for a key to remove.
func isName(text, punctuation string) bool {
	return text != "" && isWord(text[:1], "") && isWord(text, punctuation) && !strings.HasSuffix(text, "-")
}

// Format joins constant text and values to one value.
func Format(format constant, values ...Value) Value {
	texts := strings.Split(string(format), "%s")
	v := Value{invalid: len(values) != len(texts)-1}
	for i, text := range texts {
		v.addConstant(text)
		if i < len(values) {
			v.parts = append(v.parts, values[i].parts...)
			v.invalid = v.invalid || values[i].invalid
		}
	}
	return v
}

// addConstant appends the literals and the placeholders of a text.
func (v *Value) addConstant(text string) {
	const minPlaceholder = 3
	done := 0
	for start := 0; start < len(text); start++ {
		end := len(text) - len(strings.TrimLeft(text[start:], alphanumeric))
		if word := text[start:end]; len(word) >= minPlaceholder && strings.Trim(word, capitals) == "" {
			v.add(wherryv1.ArgumentPart_TYPE_LITERAL, text[done:start])
			v.add(wherryv1.ArgumentPart_TYPE_PLACEHOLDER, word)
			done = end
		}
		start = end
	}
	v.add(wherryv1.ArgumentPart_TYPE_LITERAL, text[done:])
}

func (v *Value) add(kind wherryv1.ArgumentPart_Type, text string) {
	if text != "" {
		v.parts = append(v.parts, part{kind, text})
	}
}

// Valid reports whether the value has passed its validation.
func (v Value) Valid() bool { return !v.invalid }

// String returns the text without quoting.
func (v Value) String() string {
	var text strings.Builder
	for _, p := range v.parts {
		text.WriteString(p.text)
	}
	return text.String()
}

func (v Value) proto() *wherryv1.RemedyArgument {
	argument := &wherryv1.RemedyArgument{}
	for _, p := range v.parts {
		argument.Parts = append(argument.Parts, &wherryv1.ArgumentPart{Type: p.kind, Text: p.text})
	}
	return argument
}
