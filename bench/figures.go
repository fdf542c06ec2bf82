package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/paired"
)

// unit formats a value of a figure. Less is better in all units, so a rate is recorded as the seconds for one piece of work.
type unit func(value float64) string

func inSeconds(v float64) string    { return duration(time.Duration(v * float64(time.Second))) }
func inBytes(v float64) string      { return mebi(int64(v)) }
func asNumber(v float64) string     { return fmt.Sprintf("%.1f", v) }
func asRate(v float64) string       { return perSecond(1 / v) }
func asThroughput(v float64) string { return fmt.Sprintf("%.0f MiB/s", 1/v) }

// figure has the measurements of one row on one system.
type figure struct {
	name   string
	unit   unit
	goal   float64   // for the peer's value ÷ Wherry's; 0 for none
	values []float64 // one for each round

	// Only the first figure of a step has the step's cost.
	processor []float64 // seconds of the whole host, for each round
	calls     int64     // system calls in one round; 0 if they were not counted
}

func (f *figure) String() string { return f.unit(median(f.values)) }

// record adds this round's value to a figure.
func (s *system) record(name string, u unit, value, goal float64) {
	i := slices.IndexFunc(s.figures, func(f *figure) bool { return f.name == name })
	if i < 0 {
		i = len(s.figures)
		s.figures = append(s.figures, &figure{name: name, unit: u, goal: goal})
	}
	s.figures[i].values = append(s.figures[i].values, value)
}

func (s *system) took(name string, d time.Duration, goal float64) {
	s.record(name, inSeconds, d.Seconds(), goal)
}

// comparison holds the same figures of both systems.
type comparison struct {
	peerName     string
	versions     string // of the peer
	wherry, peer []*figure
}

func (c comparison) ratio(i int) paired.Ratio {
	return paired.Divide(c.peer[i].values, c.wherry[i].values)
}

// results returns the table of the figures. Its last column has the goals.
func (c comparison) results(about string) *table {
	t := &table{
		title: "Beside " + c.peerName,
		about: fmt.Sprintf("Wherry and %s take turns, each on a host of its own with a new ext4. Values are medians. Each ratio has its "+
			"95 %% confidence interval; a noisy interval is too wide to show a difference of %.0f %%. "+
			"Memory is the PSS of everything but the containers' own programs. %s", c.versions, 100*paired.Precision, about),
		head: []string{"", "Wherry", c.peerName, "times better", "rounds", "goal"},
	}
	for i, f := range c.wherry {
		met := ""
		if f.goal > 0 && c.peerName != otherBuild {
			met = goal(c.ratio(i).Middle >= f.goal, fmt.Sprint("≥ ", f.goal))
		}
		t.add(f.name, f.String(), c.peer[i].String(), c.ratio(i).String(), fmt.Sprint(len(f.values)), met)
	}
	return t
}

// costs returns the table of the work behind the figures.
func (c comparison) costs() *table {
	t := &table{
		title: "Work beside " + c.peerName,
		about: "Processor time is that of the whole host, until it is idle again. System calls are counted in one further round, " +
			"with the idle work of that moment, so small counts can differ twofold between runs.",
		head: []string{"", "processor time", c.peerName, "times better", "system calls", c.peerName},
	}
	for i, own := range c.wherry {
		if peer := c.peer[i]; own.processor != nil {
			t.add(own.name, inSeconds(median(own.processor)), inSeconds(median(peer.processor)),
				paired.Divide(peer.processor, own.processor).String(), countText(own.calls), countText(peer.calls))
		}
	}
	return t
}

func countText(n int64) string {
	if n == 0 {
		return "not counted"
	}
	return fmt.Sprint(n)
}

// chart returns an SVG file with a bar and its interval for each figure that has a goal. Its colours suit a light and a dark page.
func (c comparison) chart() []byte {
	const left, width, step = 300, 290, 20
	var rows []int
	longest := 1.0
	for i, f := range c.wherry {
		if f.goal > 0 && c.ratio(i).HasInterval() {
			rows = append(rows, i)
			longest = max(longest, c.ratio(i).High)
		}
	}
	x := func(ratio float64) float64 { return left + width*ratio/longest }
	svg := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" width="800" height="%d" font-family="sans-serif" font-size="13" `+
		`fill="#768390"><text x="%d" y="14" font-weight="bold">times better than %s, with 95 %% confidence intervals</text>`+"\n",
		(len(rows)+1)*step+8, left, c.peerName)
	for row, i := range rows {
		y := (row+1)*step + 4
		r := c.ratio(i)
		svg = fmt.Appendf(svg, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+12, c.wherry[i].name)
		svg = fmt.Appendf(svg, `<rect x="%d" y="%d" width="%.0f" height="14" fill="#2f81f7"/>`, left, y, x(r.Middle)-left)
		svg = fmt.Appendf(svg, `<path d="M%.0f %dv8m0-4H%.0fm0-4v8" fill="none" stroke="#d29922"/>`, x(r.Low), y+3, x(r.High))
		svg = fmt.Appendf(svg, `<text x="%.0f" y="%d">%.1f: %v, not %v</text>`+"\n", x(r.High)+6, y+12, r.Middle, c.wherry[i], c.peer[i])
	}
	return append(svg, "</svg>\n"...)
}
