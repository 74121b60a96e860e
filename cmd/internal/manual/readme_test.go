//go:build linux || darwin

package manual

func init() {
	sessions = append(sessions, readmeSessions...)
	notRun["README.md: Run and test 2"] = "it runs this test"
}

var readmeSessions = []session{
	{name: "first queue", page: "README.md", needs: []string{"curl"}, script: `
		{Run and test 1} &
		serving
		{A first queue 1}`,
		prints: []string{"2\t2\t0\t0\t", `"deduplicated":false`, "resized photo 1\n", "resized photo 2\n", "resized photo 3\n"}},
}
