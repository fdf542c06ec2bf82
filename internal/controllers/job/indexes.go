package job

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// indexes is a set of completion indexes. The ranges are sorted, and neither
// overlap nor touch.
type indexes []span

// span is a range of indexes that includes both ends.
type span struct{ first, last int }

// parse reads the format of status.completedIndexes, such as 0,3-5. It omits
// indexes from limit on. The API server has validated the text.
func parse(text string, limit int) indexes {
	var out indexes
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		first, err := strconv.Atoi(from)
		if err != nil || first >= limit {
			continue
		}
		last := first
		if isRange {
			if last, err = strconv.Atoi(to); err != nil {
				continue
			}
		}
		out = append(out, span{first, min(last, limit-1)})
	}
	return out.normal()
}

// normal sorts and joins the ranges.
func (x indexes) normal() indexes {
	slices.SortFunc(x, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	var out indexes
	for _, s := range x {
		if n := len(out); n > 0 && s.first <= out[n-1].last+1 {
			out[n-1].last = max(out[n-1].last, s.last)
		} else {
			out = append(out, s)
		}
	}
	return out
}

func (x indexes) String() string {
	var b strings.Builder
	for i, s := range x {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(s.first))
		if s.last == s.first {
			continue
		}
		separator := byte('-')
		if s.last == s.first+1 {
			separator = ','
		}
		b.WriteByte(separator)
		b.WriteString(strconv.Itoa(s.last))
	}
	return b.String()
}

// with returns the union of x and other indexes.
func (x indexes) with(more []int) indexes {
	out := slices.Clone(x)
	for _, i := range more {
		out = append(out, span{i, i})
	}
	return out.normal()
}

func (x indexes) has(i int) bool {
	n, found := slices.BinarySearchFunc(x, i, func(s span, i int) int { return cmp.Compare(s.first, i) })
	inEarlierSpan := n > 0 && x[n-1].last >= i
	return found || inEarlierSpan
}

func (x indexes) size() int {
	n := 0
	for _, s := range x {
		n += s.last - s.first + 1
	}
	return n
}

// common returns how many indexes are in both sets.
func (x indexes) common(y indexes) int {
	n := 0
	for len(x) > 0 && len(y) > 0 {
		n += max(0, min(x[0].last, y[0].last)-max(x[0].first, y[0].first)+1)
		if x[0].last < y[0].last {
			x = x[1:]
		} else {
			y = y[1:]
		}
	}
	return n
}

// missing returns the first n indexes below limit that are not in the set.
func (x indexes) missing(n, limit int) []int {
	var out []int
	next := 0
	for _, s := range append(slices.Clone(x), span{limit, limit}) {
		for ; next < min(s.first, limit) && len(out) < n; next++ {
			out = append(out, next)
		}
		next = max(next, s.last+1)
	}
	return out
}
