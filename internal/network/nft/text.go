package nft

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// String returns the table in a format similar to nft's. Elements are sorted, so equal tables
// have equal text.
func (t *Table) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "table %v %s {\n", t.Family, t.Name)
	for i := range t.Sets {
		writeSet(&b, &t.Sets[i])
	}
	for i := range t.Chains {
		writeChain(&b, t.Family, &t.Chains[i])
	}
	b.WriteString("}\n")
	return b.String()
}

func writeSet(b *strings.Builder, s *Set) {
	kind := "set"
	value := ""
	switch {
	case s.Verdicts:
		kind = "map"
		value = " : verdict"
	case len(s.Value) > 0:
		kind = "map"
		value = " : " + typesText(s.Value)
	}
	fmt.Fprintf(b, "\t%s %s {\n\t\ttype %s%s\n", kind, s.Name, typesText(s.Key), value)
	if s.Dynamic {
		fmt.Fprintf(b, "\t\tsize %d\n\t\tflags dynamic, timeout\n", s.size())
	}
	if s.Timeout > 0 {
		fmt.Fprintf(b, "\t\ttimeout %v\n", s.Timeout)
	}
	if len(s.Elements) > 0 {
		b.WriteString("\t\telements = {\n")
		for _, e := range sorted(s.Elements) {
			fmt.Fprintf(b, "\t\t\t%s\n", s.ElementText(e))
		}
		b.WriteString("\t\t}\n")
	}
	b.WriteString("\t}\n")
}

func sorted(list []Element) []Element {
	return slices.SortedFunc(slices.Values(list), func(a, b Element) int { return cmp.Compare(a.Key, b.Key) })
}

// ElementText returns an element of the set as nft lists it.
func (s *Set) ElementText(e Element) string {
	if len(e.Key) != width(s.Key) {
		return fmt.Sprintf("%q", string(e.Key))
	}
	key := dataText(s.Key, e.Key)
	switch {
	case s.Verdicts:
		return key + " : " + e.Verdict.String()
	case len(s.Value) > 0 && len(e.Value) == width(s.Value):
		return key + " : " + dataText(s.Value, e.Value)
	}
	return key
}

func writeChain(b *strings.Builder, f Family, c *Chain) {
	fmt.Fprintf(b, "\tchain %s {\n", c.Name)
	if c.Hook != nil {
		fmt.Fprintf(b, "\t\ttype %s hook %v priority %d; policy accept;\n", c.Hook.Type, c.Hook.At, c.Hook.Priority)
	}
	for _, r := range c.Rules {
		fmt.Fprintf(b, "\t\t%s\n", strings.ReplaceAll(" "+r.String(), " ip ", " "+f.String()+" ")[1:])
	}
	b.WriteString("\t}\n")
}

func (s *Set) size() uint32 {
	return cmp.Or(s.Size, 65535)
}
