"""Pictures of processors over time: one timeline, drawn in terminal cells or as SVG."""
