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

// row describes a row of a comparison.
type row struct {
	name string
	unit unit
	goal float64 // for the peer's value ÷ Wherry's; 0 for none
}

// reading is one measurement of a row on one system.
type reading struct {
	row
	round     int
	value     float64
	processor time.Duration // of the whole host; 0 if it was not measured
	calls     int64         // system calls; 0 if they were not counted
	discarded bool          // only calls is valid
}

// record adds a reading to the current round.
func (s *system) record(name string, u unit, value, goal float64) {
	s.readings = append(s.readings, &reading{row: row{name, u, goal}, round: s.round, value: value})
}

func (s *system) took(name string, d time.Duration, goal float64) {
	s.record(name, inSeconds, d.Seconds(), goal)
}

// figure summarizes the readings of one row on one system. The turns of a round share their processes and the machine's speed of
// that minute, so only the rounds are independent samples.
type figure struct {
	row
	values    []float64 // the median of each round
	processor []float64 // the median of each round, in seconds; 0 if it was not measured
	calls     int64
}

func (f *figure) String() string { return f.unit(median(f.values)) }

// summarize returns a figure for each row, in the order of their first readings.
func summarize(readings []*reading) (figures []*figure) {
	for _, ofRow := range groupBy(readings, func(r *reading) string { return r.name }) {
		f := &figure{row: ofRow[0].row}
		for _, ofRound := range groupBy(ofRow, func(r *reading) int { return r.round }) {
			var values, processor []float64
			for _, r := range ofRound {
				f.calls += r.calls
				if !r.discarded {
					values = append(values, r.value)
					processor = append(processor, r.processor.Seconds())
				}
			}
			f.values = append(f.values, median(values))
			f.processor = append(f.processor, median(processor))
		}
		figures = append(figures, f)
	}
	return figures
}

// groupBy returns the groups of readings that have the same key, in the order of their first readings.
func groupBy[K comparable](readings []*reading, key func(*reading) K) (groups [][]*reading) {
	for _, r := range readings {
		i := slices.IndexFunc(groups, func(group []*reading) bool { return key(group[0]) == key(r) })
		if i < 0 {
			i = len(groups)
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return groups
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
		about: fmt.Sprintf("Wherry and %s take turns, each on a host of its own with a new ext4. Values are medians. A ratio is "+
			"estimated from the ratios of the rounds, so it can differ from the ratio of the medians. It has its "+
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
		about: "Processor time is that of all processes of the host, without kernel threads, until the host is idle again. " +
			"System calls are counted in one further turn, with the idle work of that moment, " +
			"so small counts can differ twofold between runs.",
		head: []string{"", "processor time", c.peerName, "times better", "system calls", c.peerName},
	}
	for i, own := range c.wherry {
		if peer := c.peer[i]; own.processor[0] > 0 {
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
	for line, i := range rows {
		y := (line+1)*step + 4
		r := c.ratio(i)
		svg = fmt.Appendf(svg, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+12, c.wherry[i].name)
		svg = fmt.Appendf(svg, `<rect x="%d" y="%d" width="%.0f" height="14" fill="#2f81f7"/>`, left, y, x(r.Middle)-left)
		svg = fmt.Appendf(svg, `<path d="M%.0f %dv8m0-4H%.0fm0-4v8" fill="none" stroke="#d29922"/>`, x(r.Low), y+3, x(r.High))
		svg = fmt.Appendf(svg, `<text x="%.0f" y="%d">%.1f: %v, not %v</text>`+"\n", x(r.High)+6, y+12, r.Middle, c.wherry[i], c.peer[i])
	}
	return append(svg, "</svg>\n"...)
}
