// Package deploy has only tests. They check the packages, the image, the chart
// and the alerts in this directory.
package deploy
