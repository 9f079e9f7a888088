//! Reads paginated lists.

use anyhow::Result;

/// Collects all pages of a list. `fetch_page` takes a page token and returns the page's items and the next
/// token.
pub async fn collect_pages<T>(
    mut fetch_page: impl AsyncFnMut(String) -> Result<(Vec<T>, String)>,
) -> Result<Vec<T>> {
    let mut all_items = Vec::new();
    let mut page_token = String::new();
    loop {
        let (items, next_page_token) = fetch_page(page_token).await?;
        all_items.extend(items);
        if next_page_token.is_empty() {
            return Ok(all_items);
        }
        page_token = next_page_token;
    }
}
