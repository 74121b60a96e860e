package main

import (
	"fmt"
	"slices"
	"strings"
)

// table collects the results of rounds, and prints them as Markdown.
type table struct {
	title   string
	rows    []string
	columns []string
	cells   map[[2]string][]float64
}

func (t *table) add(row, column string, value float64) {
	if t.cells == nil {
		t.cells = map[[2]string][]float64{}
	}
	if !slices.Contains(t.rows, row) {
		t.rows = append(t.rows, row)
	}
	if !slices.Contains(t.columns, column) {
		t.columns = append(t.columns, column)
	}
	t.cells[[2]string{row, column}] = append(t.cells[[2]string{row, column}], value)
}

// sorted returns the results of a cell, the lowest first.
func (t *table) sorted(row, column string) []float64 {
	return slices.Sorted(slices.Values(t.cells[[2]string{row, column}]))
}

// print prints each cell's median, with its lowest and highest result.
func (t *table) print() {
	fmt.Printf("\n%s\n\n| | %s |\n|---|%s\n", t.title, strings.Join(t.columns, " | "), strings.Repeat("---|", len(t.columns)))
	for _, row := range t.rows {
		fmt.Printf("| %s |", row)
		for _, column := range t.columns {
			switch all := t.sorted(row, column); len(all) {
			case 0:
				fmt.Print(" |")
			case 1:
				fmt.Printf(" %s |", figure(all[0]))
			default:
				fmt.Printf(" %s (%s-%s) |", figure(all[len(all)/2]), figure(all[0]), figure(all[len(all)-1]))
			}
		}
		fmt.Println()
	}
}

// figure formats a number with only the digits that a run can measure.
func figure(x float64) string {
	switch {
	case x < 1:
		return fmt.Sprintf("%.2f", x)
	case x < 20:
		return fmt.Sprintf("%.1f", x)
	}
	return fmt.Sprintf("%.0f", x)
}

func nodesText(nodes int) string {
	if nodes == 1 {
		return "one node"
	}
	return "three nodes"
}
