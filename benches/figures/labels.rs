//! Places labels next to points, each at the nearest position where it overlaps nothing else.

/// An axis-aligned rectangle in pixels. The y axis points down.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Area {
    pub(crate) left: f64,
    pub(crate) top: f64,
    pub(crate) width: f64,
    pub(crate) height: f64,
}

impl Area {
    /// Returns a square centered on a point.
    pub(crate) fn around((x, y): (f64, f64), radius: f64) -> Self {
        Self { left: x - radius, top: y - radius, width: 2.0 * radius, height: 2.0 * radius }
    }

    /// Returns the area of the intersection with `other`.
    fn overlap(&self, other: &Self) -> f64 {
        let width = (self.left + self.width).min(other.left + other.width) - self.left.max(other.left);
        let height = (self.top + self.height).min(other.top + other.height) - self.top.max(other.top);
        width.max(0.0) * height.max(0.0)
    }
}

/// Distances between a point and its label, nearest first.
const GAPS: [f64; 4] = [10.0, 16.0, 26.0, 38.0];
/// Directions from a point to its label's center, in order of preference. The curve slopes down, so the upper right is
/// usually free.
const DIRECTIONS: [(f64, f64); 8] =
    [(1.0, -1.0), (1.0, 0.0), (0.0, -1.0), (-1.0, 1.0), (-1.0, 0.0), (0.0, 1.0), (1.0, 1.0), (-1.0, -1.0)];

/// Returns the position next to `point` at which a label overlaps `taken` the least.
pub(crate) fn place((x, y): (f64, f64), (width, height): (f64, f64), taken: &[Area]) -> Area {
    let mut candidates = Vec::new();
    for gap in GAPS {
        for (direction_x, direction_y) in DIRECTIONS {
            // A diagonal label already has the whole gap horizontally.
            let vertical_gap = if direction_x == 0.0 { gap } else { gap / 2.0 };
            let center_x = x + direction_x * (gap + width / 2.0);
            let center_y = y + direction_y * (vertical_gap + height / 2.0);
            candidates.push(Area { left: center_x - width / 2.0, top: center_y - height / 2.0, width, height });
        }
    }

    // The candidates are in order of preference, and the first one wins a tie.
    let covered = |area: &Area| taken.iter().map(|other| area.overlap(other)).sum::<f64>();
    let best = candidates.into_iter().min_by(|a, b| covered(a).total_cmp(&covered(b)));
    best.expect("there are candidates")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: (f64, f64) = (40.0, 12.0);

    #[test]
    fn a_single_label_is_to_the_upper_right_of_its_point() {
        let area = place((100.0, 100.0), SIZE, &[]);
        assert!(area.left > 100.0 && area.top + area.height < 100.0, "{area:?}");
    }

    #[test]
    fn labels_of_neighboring_points_do_not_overlap() {
        let points = [(100.0, 100.0), (110.0, 104.0), (120.0, 108.0), (104.0, 96.0)];
        let mut taken: Vec<Area> = points.iter().map(|point| Area::around(*point, 5.0)).collect();
        for point in points {
            let area = place(point, SIZE, &taken);
            assert!(taken.iter().all(|other| area.overlap(other) <= 0.0), "{point:?} {area:?} {taken:?}");
            taken.push(area);
        }
    }
}
