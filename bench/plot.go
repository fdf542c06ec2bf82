package main

import (
	"os"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// plotScale writes an SVG file with controld's memory and processor time against the
// number of nodes.
func plotScale(file string, all []scaled) error {
	var memory, stored, cpu plotter.XYs
	for _, s := range all {
		x := float64(s.nodes)
		memory = append(memory, plotter.XY{X: x, Y: float64(s.resident) / (1 << 20)})
		stored = append(stored, plotter.XY{X: x, Y: float64(s.stored) / (1 << 20)})
		cpu = append(cpu, plotter.XY{X: x, Y: 100 * s.cpu})
	}
	left := plot.New()
	right := plot.New()
	left.Y.Label.Text = "MiB"
	right.Y.Label.Text = "% of one processor, idle"
	if err := plotutil.AddLinePoints(left, "memory of controld", memory, "its nodes and pods as protobuf", stored); err != nil {
		return err
	}
	if err := plotutil.AddLinePoints(right, "controld", cpu); err != nil {
		return err
	}
	canvas := vgsvg.New(24*vg.Centimeter, 9*vg.Centimeter)
	tiles := draw.Tiles{Rows: 1, Cols: 2, PadX: vg.Centimeter, PadTop: 2, PadBottom: 2, PadLeft: 2, PadRight: 8}
	both := [][]*plot.Plot{{left, right}}
	for _, p := range both[0] {
		p.X.Label.Text = "nodes, with 30 pods each"
		p.Legend.Left = true
		p.Legend.Top = true
		p.X.Min = 0
		p.Y.Min = 0
		p.Y.Max *= 1.25 // room for the legend
	}
	for i, c := range plot.Align(both, tiles, draw.New(canvas))[0] {
		both[0][i].Draw(c)
	}
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	if _, err := canvas.WriteTo(f); err != nil {
		f.Close()
		return err
	}
	return f.Close()
}
