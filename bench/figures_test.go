package main

import (
	"slices"
	"testing"
	"time"
)

func TestEachRoundIsOneSample(t *testing.T) {
	down := row{name: "down"}
	up := row{name: "up"}
	figures := summarize([]*reading{
		{row: up, round: 0, value: 90, processor: time.Hour, discarded: true},
		{row: up, round: 0, value: 1, processor: time.Second},
		{row: down, round: 0, value: 7},
		{row: up, round: 0, value: 3, processor: 5 * time.Second},
		{row: up, round: 0, value: 80, processor: time.Hour, calls: 500, discarded: true},
		{row: down, round: 1, value: 8},
		{row: up, round: 1, value: 4, processor: 6 * time.Second},
	})
	want := []*figure{
		{row: up, values: []float64{2, 4}, processor: []float64{3, 6}, calls: 500},
		{row: down, values: []float64{7, 8}, processor: []float64{0, 0}},
	}
	if len(figures) != len(want) {
		t.Fatalf("got %d figures, want %d", len(figures), len(want))
	}
	for i, got := range figures {
		w := want[i]
		if got.name != w.name || got.calls != w.calls || !slices.Equal(got.values, w.values) || !slices.Equal(got.processor, w.processor) {
			t.Errorf("figure %d = %+v, want %+v", i, *got, *w)
		}
	}
}
